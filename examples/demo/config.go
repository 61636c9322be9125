//go:build unix

package main

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/config"
)

// showConfig opens an entry whose store does not suit its purpose, and then the corrected entry.
func showConfig(ctx context.Context, out io.Writer, redisURL string) error {
	fmt.Fprint(out, "1. Your config says what a lock is for, and start-up checks its store.\n\n")

	entry := config.Entry{URL: config.Secret(redisURL), Purpose: config.Correctness}
	fmt.Fprintf(out, "   stock: {url: %q, purpose: %s}\n", string(entry.URL), entry.Purpose)
	switch err := tryEntry(ctx, entry); {
	case errors.Is(err, lock.ErrNoToken):
		fmt.Fprint(out, "   Refused: a failover of Redis can set its fencing tokens back.\n\n")
	case err == nil:
		return errors.New("unexpected result: a store with volatile tokens was accepted for correctness")
	default:
		return err
	}

	entry.Fencing = lock.FencingVolatile
	fmt.Fprintf(out, "   stock: {url: %q,\n           purpose: %s, fencing: %v}\n", string(entry.URL), entry.Purpose, entry.Fencing)
	if err := tryEntry(ctx, entry); err != nil {
		return err
	}
	fmt.Fprint(out, "   Accepted: \"volatile\" allows that risk. etcd and ZooKeeper do not have it.\n")
	return nil
}

// tryEntry does what a service does at start-up. There, config.Load reads the entries from a file.
func tryEntry(ctx context.Context, entry config.Entry) error {
	c := config.Config{Lockers: map[string]config.Entry{"stock": entry}}
	lockers, err := c.Open(ctx)
	if err != nil {
		return err
	}
	return lockers.Close()
}
