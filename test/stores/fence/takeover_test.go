package sqltest

import (
	"context"
	"database/sql"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/interlock-go/lock/internal/testrig/expect"
)

func TestTakeover_Postgres(t *testing.T) {
	t.Parallel()
	s, p := sharedPostgres(t)
	superuser := s
	superuser.dsn = p.URL()
	exec(t, s.admin, "GRANT pg_read_all_stats TO app")
	sleep := func(ctx context.Context, tx openTx) error { return tx.exec(ctx, "SELECT pg_sleep(3)") }
	var wg sync.WaitGroup
	defer wg.Wait()
	for name, holder := range map[string]struct {
		server sharedServer
		idle   time.Duration
		work   func(context.Context, openTx) error
	}{
		"idle within its own limit":      {s, time.Hour, func(context.Context, openTx) error { time.Sleep(3 * time.Second); return nil }},
		"waiting within its own limit":   {s, time.Hour, s.waitForRow},
		"without a limit":                {s, 0, sleep},
		"of a role that is out of reach": {superuser, 2 * time.Second, sleep},
		"that keeps sending": {s, 2 * time.Second, func(ctx context.Context, tx openTx) (err error) {
			for range 30 {
				err = errors.Join(err, tx.exec(ctx, "SELECT pg_sleep(0.1)"))
			}
			return err
		}},
	} {
		wg.Go(func() {
			t.Run("spares a transaction "+name, func(t *testing.T) {
				successor, result, ctx := s.open(t, 1, 2*time.Second), make(chan error, 1), expect.Context(t)
				must(t, holder.server.open(t, 1, holder.idle)["Write"](ctx, name, 5, func(tx openTx) error {
					go func() { result <- successor["Check"](ctx, name, 6, writeNothing) }()
					return holder.work(ctx, tx)
				}))
				must(t, <-result)
			})
		})
	}
	s.run(t, "spares a backend that has gone on", backendGoesOnBeforeItsEnd)
	s.run(t, "retry after a timeout", retryAfterTimeoutIsNotNested)
}

// waitForRow updates a row that an unfenced transaction keeps for 3 s.
func (s sharedServer) waitForRow(ctx context.Context, tx openTx) error {
	const update = "UPDATE data SET n = n + 1"
	if _, err := s.admin.ExecContext(ctx, "INSERT INTO data VALUES (0)"); err != nil {
		return err
	}
	blocker, err := s.admin.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	time.AfterFunc(3*time.Second, func() { _ = blocker.Rollback() })
	if _, err := blocker.ExecContext(ctx, update); err != nil {
		return err
	}
	return tx.exec(ctx, update)
}

// hookedTx calls before ahead of each Exec that contains text.
type hookedTx struct {
	*sql.Tx
	text   string
	before func(args []any)
}

func (tx hookedTx) ExecContext(ctx context.Context, statement string, args ...any) (sql.Result, error) {
	if strings.Contains(statement, tx.text) {
		tx.before(args)
	}
	return tx.Tx.ExecContext(ctx, statement, args...)
}

// Behind a pooler, a backend may serve its next client by the time that it is to be ended.
func backendGoesOnBeforeItsEnd(t *testing.T, s sharedServer) {
	db, ctx := connect(t, s.driver, s.dsn), expect.Context(t)
	holder, successor := openTx{sql: beginSnapshot(t, db)}, beginSnapshot(t, db)
	must(t, s.dialect.IdleTimeout(2*time.Second).Check(ctx, holder.sql, t.Name(), 5))
	must(t, holder.exec(ctx, "SET LOCAL idle_in_transaction_session_timeout = 0"))
	must(t, s.dialect.CheckTx(ctx, hookedTx{successor, "SELECT pg_terminate_backend(", func(args []any) {
		if len(args) > 0 {
			t.Errorf("the statement has the arguments %v, but Pgpool-II needs a literal", args)
		}
		must(t, holder.exec(ctx, "COMMIT AND CHAIN"))
	}}, t.Name(), 6))
	must(t, errors.Join(successor.Commit(), holder.exec(ctx, "SELECT pg_sleep(0.1)"), holder.sql.Commit()))
}

// bun's driver cancels nothing, and another's request can get lost. The first call's backend then still waits.
func retryAfterTimeoutIsNotNested(t *testing.T, s sharedServer) {
	holder, ctx := s.open(t, 1, time.Hour), expect.Context(t)
	s.driver = "pg"
	successor := s.open(t, 2, time.Hour)
	must(t, holder["Write"](ctx, t.Name(), 5, func(openTx) error {
		for range 2 {
			request, cancel := context.WithTimeout(ctx, 1500*time.Millisecond) // longer than a nested call waits
			wantErrorIs(t, "Write", successor["Write"](request, t.Name(), 6, writeNothing), context.DeadlineExceeded)
			cancel()
		}
		return nil
	}))
}
