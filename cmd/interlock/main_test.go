//go:build unix

package main

import (
	"context"
	"errors"
	"flag"
	"os"
	"os/exec"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/nameserver"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// These tests call into the command. Those that use only the built program are in internal/e2e.

// waitTimeout bounds every wait for something that must come.
const waitTimeout = 30 * time.Second

// dns answers all look-ups of the test process.
var dns *nameserver.Server

func TestMain(m *testing.M) {
	if os.Args[0] == "interlock" {
		main()
	}
	testserver.IsolateAWS()
	dns = nameserver.Install()
	_ = flag.Set("test.parallel", "4") // they wait most of the time
	os.Exit(m.Run())
}

// command returns interlock as a process. The test binary contains it, which saves a build.
func command(t *testing.T, args ...string) *exec.Cmd {
	t.Helper()
	self, err := os.Executable()
	expect.OK(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	t.Cleanup(cancel)
	cmd := exec.CommandContext(ctx, self, args...)
	cmd.Args[0] = "interlock"
	// The race detector lets each process sleep for a second before it ends.
	cmd.Env = append(os.Environ(), "LOCK_SECOND_URL=", "GORACE=atexit_sleep_ms=0 "+os.Getenv("GORACE"))
	cmd.WaitDelay = time.Second // a process left behind may hold standard error open
	return cmd
}

// rival is a Locker of the test's own on the same store.
func rival(t *testing.T, url string) lock.Locker {
	t.Helper()
	l, err := lock.Open(t.Context(), url)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := l.Close(); err != nil && !errors.Is(err, lock.ErrClosed) {
			t.Errorf("close the rival's Locker: %v", err)
		}
	})
	return l
}

// take waits for the lock.
func take(t *testing.T, l lock.Locker, name string) *lock.Handle {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	h, err := l.Acquire(ctx, name)
	if err != nil {
		t.Fatal(err)
	}
	return h
}
