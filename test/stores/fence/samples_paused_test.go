package sqltest

import (
	"context"
	"database/sql"
	"fmt"
	"regexp"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"gorm.io/gorm"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/fence"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/locktest"
)

// seller is one instance of the reader's service.
type seller struct {
	inventory     *lock.FencedLocker
	db            *sql.DB
	pool          *pgxpool.Pool
	orm, prepared *gorm.DB
}

// sample sells a cart, or one item of "a" if it does not take carts.
type sample struct {
	name      string
	takesCart bool
	sell      func(ctx context.Context, s seller, cart map[string]int) error
}

var samples = []sample{
	{"order", true, func(ctx context.Context, s seller, cart map[string]int) error {
		return order(ctx, s.inventory, s.db, cart)
	}},
	{"pgx", true, func(ctx context.Context, s seller, cart map[string]int) error {
		return orderWithPgx(ctx, s.inventory, s.pool, cart)
	}},
	{"GORM", true, func(ctx context.Context, s seller, cart map[string]int) error {
		return orderWithGORM(ctx, s.inventory, s.orm, cart)
	}},
	{"GORM prepared", true, func(ctx context.Context, s seller, cart map[string]int) error {
		return orderWithGORM(ctx, s.inventory, s.prepared, cart)
	}},
	{"payment", true, func(ctx context.Context, s seller, cart map[string]int) error {
		return orderAndPay(ctx, s.inventory, s.db, cart, func(context.Context, string) error { return nil }) // the inventory example has a provider
	}},
	{"placeOrder", true, func(ctx context.Context, s seller, cart map[string]int) error {
		return placeOrder(ctx, s.inventory, s.db, cart)
	}},
	{"reserve", false, func(ctx context.Context, s seller, _ map[string]int) error {
		return reserve(ctx, s.inventory, s.db, "a")
	}},
	{"updateStock", false, func(ctx context.Context, s seller, _ map[string]int) error {
		return s.inventory.Do(ctx, "a", func(ctx context.Context, h *lock.FencedHandle) error {
			return updateStock(ctx, s.db, "a", h.Token(), func(n int) (int, error) { return n - 1, nil })
		})
	}},
}

// pauser is a tracer that calls pause before one statement: the first of a sale, or the
// first after the stock was read.
type pauser struct {
	afterRead, hasRead bool
	pause              func(conn *pgx.Conn)
}

var readsStock = regexp.MustCompile(`^SELECT .* FROM "?stock\b`)

func (p *pauser) TraceQueryStart(ctx context.Context, conn *pgx.Conn, query pgx.TraceQueryStartData) context.Context {
	if pause := p.pause; pause != nil {
		if p.hasRead || !p.afterRead {
			p.pause = nil
			pause(conn)
		}
		p.hasRead = readsStock.MatchString(query.SQL)
	}
	return ctx
}

func (*pauser) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

func newSeller(t *testing.T, d *database, locker lock.Locker, tracer pgx.QueryTracer) seller {
	config, err := pgxpool.ParseConfig(d.dsn)
	must(t, err)
	config.ConnConfig.Tracer = tracer
	s := seller{db: stdlib.OpenDB(*config.ConnConfig)}
	t.Cleanup(func() { _ = s.db.Close() })
	s.pool, err = pgxpool.NewWithConfig(t.Context(), config)
	must(t, err)
	t.Cleanup(s.pool.Close)
	s.orm = openGORM(t, &database{SQL: d.SQL, DB: s.db}, false)
	s.prepared = openGORM(t, &database{SQL: d.SQL, DB: s.db}, true)
	s.inventory, err = setUp(expect.Context(t), locker, s.db)
	must(t, err)
	return s
}

func TestSamples_Postgres(t *testing.T) {
	t.Parallel()
	p := testserver.NeedPostgres(t, testserver.PostgresOptions{Own: true})
	d := onServer(t, "pgx", p.URL(), func(name string) string {
		return fmt.Sprintf("postgres://postgres@%s/%s?sslmode=disable", p.Addr(), name)
	}, database{SQL: fence.Postgres})(t)
	exec(t, d.DB, printed(t, fencingIntro, addTokenColumn))

	run := func(name string, test func(t *testing.T)) {
		exec(t, d.DB, "DROP TABLE interlock_fence; DELETE FROM stock; INSERT INTO stock VALUES ('a', 10), ('b', 10)")
		t.Run(name, test)
	}
	for _, s := range samples {
		run(s.name+"/paused before its first statement", func(t *testing.T) { s.pausedHolder(t, d, false) })
		run(s.name+"/paused after its read", func(t *testing.T) { s.pausedHolder(t, d, true) })
		if s.takesCart {
			run(s.name+"/sold out", func(t *testing.T) { s.soldOut(t, d) })
		}
	}
	run("deleted row", func(t *testing.T) { deletedRowAcceptsAnyToken(t, d) })
}

func (s sample) wantLeft(t *testing.T, d *database, a, b int) {
	t.Helper()
	if !s.takesCart {
		b = 10
	}
	var got string
	must(t, d.QueryRowContext(t.Context(), "SELECT string_agg(n::text, ' ' ORDER BY sku) FROM stock").Scan(&got))
	if want := fmt.Sprint(a, b); got != want {
		t.Errorf("the stock is %s, want %s", got, want)
	}
}

// The first holder loses its lock during a pause, and resumes between its successor's read and write,
// unless it would only wait for that transaction. Its ctx has not ended, so only the database can refuse it.
func (s sample) pausedHolder(t *testing.T, d *database, afterRead bool) {
	ctx, cart := expect.Context(t), map[string]int{"a": 1, "b": 2}
	locks := locktest.New(t, lock.TTL(time.Hour))
	firstPause, secondPause := &pauser{afterRead: afterRead}, &pauser{afterRead: true}
	first, second := newSeller(t, d, locks, firstPause), newSeller(t, d, locks.Another(), secondPause)

	var inTransaction bool
	paused, resumed, result := make(chan struct{}), make(chan struct{}), make(chan error, 1)
	firstPause.pause = func(conn *pgx.Conn) {
		inTransaction = conn.PgConn().TxStatus() == 'T'
		if inTransaction { // instead of waiting for the TTL, as TestFrozenHolder does
			_, err := conn.PgConn().Exec(ctx, "SET LOCAL idle_in_transaction_session_timeout = 50").ReadAll()
			wantErrorIs(t, "shortening the idle timeout", err, nil)
		}
		close(paused)
		<-resumed
	}
	finishFirst := sync.OnceValue(func() error {
		close(resumed)
		return <-result
	})
	go func() { result <- s.sell(ctx, first, cart) }()
	select {
	case <-paused:
		defer finishFirst()
	case err := <-result:
		t.Fatalf("the first holder ended before its pause: %v", err)
	}

	reconnect := locks.CutOff(locks) // so that it does not hear of the loss
	locks.Lose("a")
	if s.takesCart {
		locks.Lose("b")
	}
	reconnect()
	secondPause.pause = func(conn *pgx.Conn) {
		firstWouldWait := !inTransaction && conn.PgConn().TxStatus() == 'T'
		if !firstWouldWait {
			finishFirst()
		}
	}
	must(t, s.sell(ctx, second, cart))
	if secondPause.pause != nil {
		t.Error("the second holder has not read the stock")
	}
	if err := finishFirst(); !inTransaction {
		wantErrorIs(t, "the paused holder", err, fence.ErrStale)
	} else if err == nil {
		t.Error("the paused holder has committed")
	}
	s.wantLeft(t, d, 9, 8)

	must(t, s.sell(ctx, first, cart)) // under a new lock
	s.wantLeft(t, d, 8, 6)
}

func (s sample) soldOut(t *testing.T, d *database) {
	ctx, service := expect.Context(t), newSeller(t, d, locktest.New(t), nil)
	if err := s.sell(ctx, service, map[string]int{"a": 1, "b": 11}); err == nil {
		t.Error("11 of 10 were sold")
	}
	s.wantLeft(t, d, 10, 10)
	must(t, s.sell(ctx, service, map[string]int{"a": 1, "b": 10}))
	s.wantLeft(t, d, 9, 0)
	for _, orm := range []*gorm.DB{service.orm, service.prepared} { // neither has kept the transaction
		must(t, orm.WithContext(ctx).First(&stockModel{}).Error)
	}
}

func deletedRowAcceptsAnyToken(t *testing.T, d *database) {
	ctx := expect.Context(t)
	must(t, d.Migrate(ctx, d.DB))
	must(t, d.Raise(ctx, d.DB, "a", 6))
	wantErrorIs(t, "5 after 6", d.Write(ctx, d.DB, "a", 5, noWrite), fence.ErrStale)
	exec(t, d.DB, "DELETE FROM interlock_fence")
	wantErrorIs(t, "5 after the deletion", d.Write(ctx, d.DB, "a", 5, noWrite), nil)
}
