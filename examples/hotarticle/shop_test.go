package hotarticle

import (
	"context"
	"crypto/rand"
	"database/sql"
	"errors"
	"maps"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/interlock-go/lock"
	_ "github.com/interlock-go/lock/postgres"
	"github.com/interlock-go/lock/storetest"
)

// The beginnings of the statements at which tests stop a batch.
const (
	atWrite  = "WITH sold"
	atCommit = "commit"
)

// patience limits every wait of a test.
const patience = time.Minute

// TestBuy keeps the stock and the locks in one Postgres. Each subtest has its own article.
func TestBuy(t *testing.T) {
	store := storetest.Start(t, storetest.Postgres)
	db, err := openDB(store.ServerURL, nil)
	must(t, err)
	t.Cleanup(func() { db.Close() })
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	must(t, Migrate(ctx, db))

	for name, test := range map[string]func(shop, *testing.T){
		"each order of a batch has its own result": shop.ownResults,
		"bad order fails alone":                    shop.badOrders,
		"unknown SKU":                              shop.unknownSKU,
		"batch size is limited":                    shop.batchSize,
		"buyer hangs up while waiting":             shop.hangUpWhileWaiting,
		"buyer hangs up in the transaction":        shop.hangUpInTransaction,
		"failed batch sells nothing":               shop.failedBatch,
		"restock during a batch is kept":           shop.restock,
		"answer to the commit is lost":             shop.lostAnswer,
		"panic":                                    shop.panics,
		"Locker is closed":                         shop.closedLocker,
		"three processes":                          shop.threeProcesses,
		"holder is paused before its write":        func(s shop, t *testing.T) { s.pausedHolder(t, atWrite) },
		"holder is paused before its commit":       func(s shop, t *testing.T) { s.pausedHolder(t, atCommit) },
	} {
		t.Run(name, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), patience)
			defer cancel()
			test(shop{ctx, store, db, rand.Text()}, t)
		})
	}
}

type shop struct {
	ctx   context.Context
	store *storetest.Store
	db    *sql.DB
	sku   string
}

func (s shop) stock(t *testing.T, quantity int) {
	t.Helper()
	_, err := s.db.ExecContext(s.ctx, "INSERT INTO stock VALUES ($1, $2)", s.sku, quantity)
	must(t, err)
}

// wantSales checks the quantity of each order in the database, and that the stock is the remainder.
func (s shop) wantSales(t *testing.T, initial int, want map[string]int) {
	t.Helper()
	rows, err := s.db.QueryContext(s.ctx, "SELECT order_id, quantity FROM sales WHERE sku = $1", s.sku)
	must(t, err)
	defer rows.Close()
	got, sold := make(map[string]int), 0
	for rows.Next() {
		var id string
		var quantity int
		must(t, rows.Scan(&id, &quantity))
		got[id] = quantity
		sold += quantity
	}
	must(t, rows.Err())
	if !maps.Equal(got, want) {
		t.Errorf("the sales are %v, want %v", got, want)
	}
	if available := s.available(t); available+sold != initial {
		t.Errorf("%d are available and %d sold, of %d", available, sold, initial)
	}
}

func (s shop) available(t *testing.T) (n int) {
	t.Helper()
	must(t, s.db.QueryRowContext(s.ctx, "SELECT available FROM stock WHERE sku = $1", s.sku).Scan(&n))
	return n
}

// counter returns a Counter with its own Locker and connections. h may be nil.
func (s shop) counter(t *testing.T, h *hook) *Counter {
	t.Helper()
	return counterOn(t, s.store.Locker(t), s.store.ServerURL, h)
}

func counterOn(t *testing.T, locker lock.Locker, databaseURL string, h *hook) *Counter {
	t.Helper()
	db, err := openDB(databaseURL, h)
	must(t, err)
	t.Cleanup(func() { db.Close() })
	inventory, err := lock.Fenced(locker, lock.FencingVolatile)
	must(t, err)
	return New(Fenced(inventory, db))
}

// holdLock takes the article's lock, so that buyers gather in one batch until release is called.
func (s shop) holdLock(t *testing.T) (release func()) {
	t.Helper()
	h, err := s.store.Locker(t).Acquire(s.ctx, s.sku)
	must(t, err)
	return func() { must(t, h.Release(s.ctx)) }
}

// queue calls Buy in the background, and returns once the order waits in the queue or has its result.
func (s shop) queue(ctx context.Context, t *testing.T, c *Counter, id string, quantity int) <-chan error {
	t.Helper()
	before := s.waiting(c)
	result := make(chan error, 1)
	go func() { result <- c.Buy(ctx, id, s.sku, quantity) }()
	s.await(t, "the order to be queued", func() bool { return s.waiting(c) > before || len(result) > 0 })
	return result
}

func (s shop) waiting(c *Counter) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.waiting[s.sku])
}

func (s shop) await(t *testing.T, what string, done func() bool) {
	t.Helper()
	for !done() {
		if s.ctx.Err() != nil {
			t.Fatalf("timed out waiting for %s", what)
		}
		time.Sleep(time.Millisecond)
	}
}

func (s shop) awaitIdle(t *testing.T, c *Counter) {
	t.Helper()
	s.await(t, "the Counter to keep no article", func() bool {
		c.mu.Lock()
		defer c.mu.Unlock()
		return len(c.waiting) == 0
	})
}

// hook calls run once, before the first statement that begins with prefix is sent.
type hook struct {
	prefix string
	run    func()
	ran    atomic.Bool
}

func (h *hook) TraceQueryStart(ctx context.Context, _ *pgx.Conn, query pgx.TraceQueryStartData) context.Context {
	if !strings.HasPrefix(strings.TrimSpace(query.SQL), h.prefix) || h.ran.Swap(true) {
		return ctx
	}
	h.run()
	return context.WithoutCancel(ctx) // like a process that stops just after it has checked ctx
}

func (*hook) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

// stopAt returns a hook that stops a batch, a function that waits for that, and one that lets it continue.
func (s shop) stopAt(t *testing.T, prefix string) (h *hook, awaitStop, resume func()) {
	stopped := make(chan struct{}, 1)
	resumed, resume := context.WithCancel(s.ctx)
	h = &hook{prefix: prefix, run: func() {
		stopped <- struct{}{}
		<-resumed.Done()
	}}
	return h, func() { s.await(t, "the statement "+prefix, func() bool { return len(stopped) > 0 }) }, resume
}

func openDB(url string, h *hook) (*sql.DB, error) {
	config, err := pgx.ParseConfig(url)
	if err != nil {
		return nil, err
	}
	if h != nil {
		config.Tracer = h
	}
	return stdlib.OpenDB(*config), nil
}

func want(t *testing.T, what string, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Errorf("%s: got %v, want %v", what, got, want)
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
