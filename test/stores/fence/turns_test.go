package sqltest

import (
	"context"
	"database/sql"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/interlock-go/lock/fence/pgxfence"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func waitingCallsHaveNoConnection(t *testing.T, s sharedServer) {
	db, d, ctx := connect(t, s.driver, s.dsn), s.dialect.IdleTimeout(time.Hour), expect.Context(t)
	db.SetMaxOpenConns(1)
	nothing := func(*sql.Tx) error { return nil }
	must(t, d.Write(ctx, db, t.Name(), 5, func(*sql.Tx) error {
		short, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
		defer cancel()
		results := make(chan error, 3)
		go func() { results <- d.Write(short, db, t.Name(), 5, nothing) }()
		go func() { results <- d.WriteShared(short, db, t.Name(), 5, nothing) }()
		go func() { results <- d.Raise(short, db, t.Name(), 5) }()
		for range cap(results) {
			wantErrorIs(t, "a call behind a Write", <-results, context.DeadlineExceeded)
		}
		return nil
	}))
	if n := db.Stats().WaitCount; n != 0 {
		t.Errorf("%d calls asked for a connection before their turn", n)
	}
}

// The Write that has the turn waits for the outer transaction, so the nested call must not wait for it.
func nestedBehindOwnWrite(t *testing.T, s sharedServer) {
	calls, otherPool, ctx := s.open(t, 3, time.Hour), s.open(t, 1, time.Hour), expect.Context(t)
	for name, outer := range map[string]fencedCall{"CheckShared": calls["CheckShared"], "another pool": otherPool["Write"]} {
		resource, result := newItem().resource(), make(chan error, 1)
		must(t, calls["Write"](ctx, resource, 5, writeNothing))
		s.awaitWaiters(t, 0)
		must(t, outer(ctx, resource, 5, func(openTx) error {
			go func() { result <- calls["Write"](ctx, resource, 5, writeNothing) }()
			s.awaitWaiters(t, 1)
			wantNested(t, name, calls["WriteShared"](ctx, resource, 5, writeNothing))
			return nil
		}))
		must(t, <-result)
	}
}

// txManager begins a savepoint if ctx carries a transaction, as repositories often do.
type txManager struct {
	*pgxpool.Pool
	failed atomic.Int64 // statements
}

type txKey struct{}

func (m *txManager) Begin(ctx context.Context) (pgx.Tx, error) {
	if tx, ok := ctx.Value(txKey{}).(pgx.Tx); ok {
		return tx.Begin(ctx)
	}
	return m.Pool.Begin(ctx)
}

func (*txManager) TraceQueryStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryStartData) context.Context {
	return ctx
}

func (m *txManager) TraceQueryEnd(_ context.Context, _ *pgx.Conn, data pgx.TraceQueryEndData) {
	if data.Err != nil {
		m.failed.Add(1)
	}
}

func newTxManager(t *testing.T, dsn string) *txManager {
	config, err := pgxpool.ParseConfig(dsn)
	must(t, err)
	m := new(txManager)
	config.ConnConfig.Tracer = m
	m.Pool, err = pgxpool.NewWithConfig(t.Context(), config)
	must(t, err)
	t.Cleanup(m.Close)
	return m
}

func writesDoNotFailEachOther(t *testing.T, s sharedServer) {
	db, ctx := newTxManager(t, s.dsn), expect.Context(t)
	var wg sync.WaitGroup
	for range 16 {
		wg.Go(func() {
			for range 10 {
				wantErrorIs(t, "Write", pgxfence.Write(ctx, db, t.Name(), 5, func(pgx.Tx) error { return nil }), nil)
			}
		})
	}
	wg.Wait()
	if n := db.failed.Load(); n != 0 {
		t.Errorf("160 calls needed %d retries", n)
	}
}

func savepointsDoNotWaitForTurns(t *testing.T, s sharedServer) {
	db, f, ctx := newTxManager(t, s.dsn), pgxfence.Fence{}.IdleTimeout(time.Hour), expect.Context(t)
	result := make(chan error, 1)
	must(t, pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error {
		inTx := context.WithValue(ctx, txKey{}, tx)
		must(t, f.Raise(inTx, db, t.Name(), 5))
		go func() { result <- f.Raise(ctx, db, t.Name(), 5) }()
		s.awaitWaiters(t, 1)
		return errors.Join(f.Raise(inTx, db, t.Name(), 5), f.Raise(ctx, tx, t.Name(), 5))
	}))
	must(t, <-result)
}
