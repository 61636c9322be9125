package benchmarks

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/postgres"
)

var (
	// pgBare is one statement each on a connection that is kept; it waits in the
	// server's own queue.
	pgBare  = contestant{name: "bare: two statements, one connection", endless: true, open: openPGBare(pgTry)}
	pgToken = contestant{name: "bare: the same, and a message in the log", endless: true, open: openPGBare(pgTry + " AND pg_logical_emit_message(true, 'bare', '') IS NOT NULL")}
	pgQueue = contestant{name: "bare: the server's queue", endless: true, open: openPGBare("SELECT pg_advisory_lock($1) IS NOT NULL")}
	// pgEach has a connection for each caller.
	pgEach    = contestant{name: "bare: a connection each", endless: true, open: openEach(pgBare.open)}
	pgOurs    = contestant{name: interlock.name, open: openPGOurs()}
	pgFenced  = contestant{name: interlock.name, open: openPGOurs(lock.WithToken())}
	pgEndless = contestant{name: interlockEndless.name, open: pgOurs.open, endless: true}

	pgPairTable    = &table{name: "PostgresPair", columns: pairTableColumns(pgBare), rows: []contestant{pgBare, pgOurs, pgEndless, pglockPeer}}
	pgTokenTable   = &table{name: "PostgresToken", columns: pairTableColumns(pgToken), rows: []contestant{pgToken, pgFenced}}
	pgCallersTable = &table{name: "PostgresCallers", columns: callersColumns(pgEach), rows: []contestant{pgEach, pgOurs, pglockPeer}}
	pgCrowdTable   = &table{name: "PostgresCrowd", columns: callersColumns(pgEach), rows: []contestant{pgEach, pgOurs}}
	pgHandOffTable = &table{name: "PostgresHandOff", columns: []column{
		{title: "p50 µs", format: "%.0f"},
		{title: "× the queue", format: "%.2f", of: pgQueue.name},
	}, rows: []contestant{pgQueue, pgOurs, pglockPeer}}
	pgContendedTable = &table{name: "PostgresContended", columns: queuedColumns(pgQueue), rows: []contestant{pgQueue, pgOurs, pglockPeer}}
	pgBesideTable    = &table{name: "PostgresBesideLocks", columns: pgContendedTable.columns, rows: pgContendedTable.rows}
)

// pgServer has connections to spare. If one workload used a third of them, waiters would poll in the next.
func pgServer(b *testing.B) string {
	return testserver.NeedPostgres(b, testserver.PostgresOptions{Own: true, Settings: []string{"max_connections=900"}}).URL()
}

func BenchmarkPostgres(b *testing.B) {
	url := pgServer(b)
	runWorkloads(b, url,
		pair(pgPairTable, pairSlice),
		pair(pgTokenTable, pairSlice),
		callers(pgCallersTable, 32, short),
		callers(pgCrowdTable, 128, short),
		handOff(pgHandOffTable),
		handOff(pgLongWait),
		contend(pgContendedTable, 8),
		contend(pgHoldTable, 8),
		sale(pgSale),
		besideLocks(url, contend(pgBesideTable, 8)),
	)
}

// besideLocks is w while another session holds 3,000 locks.
func besideLocks(url string, w workload) workload {
	measure := w.measure
	w.measure = func(b *testing.B, r *result, entries []*entry) {
		other, err := pgx.Connect(b.Context(), url)
		expect.OK(b, err)
		defer other.Close(b.Context())
		_, err = other.Exec(b.Context(), "SELECT pg_advisory_lock(n) FROM generate_series(1, 3000) n")
		expect.OK(b, err)
		measure(b, r, entries)
	}
	return w
}

func openPGOurs(opts ...lock.SetupOption) func(context.Context, string, options) (client, error) {
	return func(ctx context.Context, addr string, o options) (client, error) {
		pool, err := pgxpool.New(ctx, addr)
		if err != nil {
			return nil, err
		}
		l, err := postgres.New(ctx, pool, postgres.Options{}, append(opts, lock.TTL(o.ttl))...)
		return lockerClient{l, func() error { pool.Close(); return nil }}, err
	}
}

const pgTry = "SELECT pg_try_advisory_lock($1)"

type pgBareClient struct {
	c    *pgx.Conn
	take string // its statement
}

type pgBareHold struct {
	c   *pgx.Conn
	key int64
}

func openPGBare(take string) func(context.Context, string, options) (client, error) {
	return func(ctx context.Context, addr string, _ options) (client, error) {
		c, err := pgx.Connect(ctx, addr)
		return pgBareClient{c, take}, err
	}
}

func advisoryKey(name string) int64 {
	sum := fnv.New64()
	sum.Write([]byte(name))
	return int64(sum.Sum64())
}

func (c pgBareClient) acquire(ctx context.Context, name string) (hold, error) {
	key := advisoryKey(name)
	var got bool
	err := c.c.QueryRow(ctx, c.take, key).Scan(&got)
	if err == nil && !got {
		err = fmt.Errorf("%s is held", name)
	}
	return pgBareHold{c.c, key}, err
}

func (h pgBareHold) Release(ctx context.Context) error {
	var had bool
	return h.c.QueryRow(ctx, "SELECT pg_advisory_unlock($1)", h.key).Scan(&had)
}

func (c pgBareClient) close() error { return c.c.Close(context.Background()) }

// eachClient has a client of one connection for each caller.
type eachClient chan client

type eachHold struct {
	hold
	own  client
	idle eachClient
}

func openEach(open func(context.Context, string, options) (client, error)) func(context.Context, string, options) (client, error) {
	return func(ctx context.Context, addr string, o options) (client, error) {
		idle, errs := make(eachClient, o.callers), make([]error, o.callers)
		var all sync.WaitGroup
		for i := range errs {
			all.Go(func() {
				var c client
				if c, errs[i] = open(ctx, addr, o); errs[i] == nil {
					idle <- c
				}
			})
		}
		all.Wait()
		return idle, errors.Join(errs...)
	}
}

func (c eachClient) acquire(ctx context.Context, name string) (hold, error) {
	var own client
	select {
	case own = <-c:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	h, err := own.acquire(ctx, name)
	if err != nil {
		c <- own
	}
	return eachHold{h, own, c}, err
}

func (h eachHold) Release(ctx context.Context) error {
	defer func() { h.idle <- h.own }()
	return h.hold.Release(ctx)
}

func (c eachClient) close() (err error) {
	for range len(c) {
		err = errors.Join(err, (<-c).close())
	}
	return err
}
