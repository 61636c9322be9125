// Containerctl serves one testserver.EngineRequest, given as JSON, and prints the result.
// The library's own tests start containers through it, because "go mod tidy" makes
// every user download what those tests import.
//
// It exits when its standard input closes, so that it does not outlive a test.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"os/signal"

	tclog "github.com/testcontainers/testcontainers-go/log"

	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/storetest/internal/docker"
)

func main() {
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run() error {
	var req testserver.EngineRequest
	if len(os.Args) != 2 {
		return errors.New("usage: containerctl REQUEST")
	}
	if err := json.Unmarshal([]byte(os.Args[1]), &req); err != nil {
		return fmt.Errorf("parse the request: %w", err)
	}
	// The reaper would remove a container as soon as this process exits.
	if err := errors.Join(os.Setenv("TESTCONTAINERS_RYUK_DISABLED", "true"), os.Setenv("INTERLOCK_PULL", "never")); err != nil {
		return err
	}
	signal.Ignore(os.Interrupt) // Ctrl-C reaches the caller too, and must not leave a half-started container
	tclog.SetDefault(log.New(io.Discard, "", 0))
	ctx, cancel := context.WithCancel(context.Background())
	go func() {
		defer cancel()
		_, _ = io.Copy(io.Discard, os.Stdin)
	}()
	out, err := docker.Do(ctx, req)
	fmt.Fprint(os.Stdout, out)
	return err
}
