//go:build compat

package compat

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	sqlfence "github.com/interlock-go/lock/fence"
	"github.com/interlock-go/lock/test/internal/catalog"
)

// sharedFence is fence for a database that has shared transactions and batches too.
func sharedFence(kind, driver string, dialect sqlfence.SQL) func(*testing.T, server, build, build) string {
	return func(t *testing.T, s server, old, current build) string {
		t.Helper()
		cell := fence(kind)(t, s, old, current)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		db, successor := catalog.ExecSQL(t, driver, s.address), old.start(t, "fence", kind, s.address)
		must(t, checkTakeover(successor, func(resource string, token lock.Token, inside func(*sql.Tx) error) error {
			return dialect.WriteShared(ctx, db, resource, token, inside)
		}))
		must(t, checkTakeover(successor, func(resource string, token lock.Token, inside func(*sql.Tx) error) error {
			return dialect.WriteAll(ctx, db, map[string]lock.Token{" " + resource: 1, resource: token}, inside)
		}))
		return cell
	}
}

// checkTakeover has successor raise the token during a write. It must wait for that transaction,
// and the next one must be refused.
func checkTakeover(successor *peer, write func(resource string, token lock.Token, inside func(*sql.Tx) error) error) error {
	resource, raised := newName(), make(chan error, 1)
	if err := write(resource, 5, func(*sql.Tx) error {
		go func() { raised <- successor.do("raise", resource, "6") }()
		select {
		case err := <-raised:
			return errors.Join(fmt.Errorf("%s did not wait for the transaction", successor.name), err)
		case <-time.After(300 * time.Millisecond):
			return nil
		}
	}); err != nil {
		return err
	}
	if err := <-raised; err != nil {
		return err
	}
	nothing := func(*sql.Tx) error { return nil }
	if err := write(resource, 5, nothing); !errors.Is(err, sqlfence.ErrStale) {
		return errors.Join(fmt.Errorf("a token below that of %s is not stale", successor.name), err)
	}
	return write(resource, 6, nothing)
}
