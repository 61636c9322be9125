package sqltest

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/interlock-go/lock/fence/pgxfence"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// maxEarly is how many calls may ask a pool for a connection before their turn.
const maxEarly = 8

func poolChecks(t *testing.T, s sharedServer) {
	s.run(t, "unlimited pool", writesLeaveConnectionsFree)
	for _, resources := range []int{1, 4} {
		t.Run(fmt.Sprint("busy pool, resources: ", resources), func(t *testing.T) { writesQueryBusyPool(t, s, resources) })
	}
}

func TestPool_SQLite(t *testing.T) {
	d := sqlite("_pragma=busy_timeout(20000)&_pragma=journal_mode(wal)&_txlock=immediate")(t)(t)
	writesQueryBusyPool(t, sharedServer{dialect: d.SQL, driver: d.driver, dsn: d.dsn}, 1)
}

// startCalls makes n calls at once. wait returns their errors.
func startCalls(n int, call func(i int) error) (wait func() error) {
	var wg sync.WaitGroup
	errs := make([]error, n)
	for i := range n {
		wg.Go(func() { errs[i] = call(i) })
	}
	return func() error {
		wg.Wait()
		return errors.Join(errs...)
	}
}

func writesLeaveConnectionsFree(t *testing.T, s sharedServer) {
	db, ctx := connect(t, s.driver, s.dsn), expect.Context(t)
	must(t, startCalls(200, func(int) error {
		return s.dialect.Write(ctx, db, t.Name(), 5, func(*sql.Tx) error {
			if n := db.Stats().InUse; n > 2*(1+maxEarly) { // on MySQL, each call may have left a spare
				return fmt.Errorf("%d connections are in use", n)
			}
			return nil
		})
	})())
}

// The early calls get all free connections, and must give them back for the running functions.
func writesQueryBusyPool(t *testing.T, s sharedServer, resources int) {
	db, ctx := connect(t, s.driver, s.dsn), expect.Context(t)
	readers := make([]*sql.Conn, 5)
	db.SetMaxOpenConns(len(readers))
	db.SetMaxIdleConns(len(readers))
	for i := range readers {
		var err error
		readers[i], err = db.Conn(ctx)
		must(t, err)
	}
	wait := startCalls(40, func(i int) error {
		return s.dialect.IdleTimeout(time.Hour).Write(ctx, db, fmt.Sprint(t.Name(), i%resources), 5, func(*sql.Tx) error {
			return db.PingContext(ctx)
		})
	})
	expect.Within(t, 30*time.Second, "overlapping waits for the pool", func() bool { return db.Stats().WaitCount == int64(resources+maxEarly) })
	for _, conn := range readers {
		must(t, conn.Close())
	}
	must(t, wait())
}

func twoRepositoriesShareTransaction(t *testing.T, s sharedServer) {
	db, f, ctx := newTxManager(t, s.dsn), pgxfence.Fence{}.IdleTimeout(time.Hour), expect.Context(t)
	save := func(ctx context.Context) error {
		return f.Write(ctx, db, t.Name(), 5, func(pgx.Tx) error { return nil })
	}
	must(t, startCalls(40, func(int) error {
		return pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error {
			inTx := context.WithValue(ctx, txKey{}, tx)
			return errors.Join(save(inTx), save(inTx))
		})
	})())
}
