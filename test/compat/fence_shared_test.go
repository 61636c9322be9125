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
	"github.com/interlock-go/lock/test/catalog"
)

// sharedFence is fence for a database on which today's code has shared transactions too.
func sharedFence(kind, driver string, dialect sqlfence.SQL) func(*testing.T, server, build, build) string {
	return func(t *testing.T, s server, old, current build) string {
		t.Helper()
		cell := fence(kind)(t, s, old, current)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		must(t, checkSharedWrite(ctx, dialect, catalog.ExecSQL(t, driver, s.address), old.start(t, "fence", kind, s.address)))
		return cell
	}
}

// checkSharedWrite has successor raise the token during a WriteShared. It must wait for that
// transaction, and the next one must be refused.
func checkSharedWrite(ctx context.Context, dialect sqlfence.SQL, db *sql.DB, successor *peer) error {
	resource, raised := newName(), make(chan error, 1)
	if err := dialect.WriteShared(ctx, db, resource, 5, func(*sql.Tx) error {
		go func() { raised <- successor.do("raise", resource, "6") }()
		select {
		case err := <-raised:
			return errors.Join(fmt.Errorf("%s did not wait for a shared transaction", successor.name), err)
		case <-time.After(300 * time.Millisecond):
			return nil
		}
	}); err != nil {
		return err
	}
	if err := <-raised; err != nil {
		return err
	}
	write := func(token lock.Token) error {
		return dialect.WriteShared(ctx, db, resource, token, func(*sql.Tx) error { return nil })
	}
	if err := write(5); !errors.Is(err, sqlfence.ErrStale) {
		return errors.Join(fmt.Errorf("a token below that of %s is not stale", successor.name), err)
	}
	return write(6)
}
