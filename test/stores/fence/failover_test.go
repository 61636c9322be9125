package sqltest

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/fence"
	"github.com/interlock-go/lock/fence/pgxfence"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
	_ "github.com/interlock-go/lock/postgres"
	"github.com/interlock-go/lock/test/internal/catalog"
)

func TestInventory_FailoverLosesWAL_StockIsExact(t *testing.T) {
	t.Parallel()
	for _, scheme := range []string{"postgres", "postgres+table"} {
		t.Run(scheme, func(t *testing.T) {
			t.Parallel()
			primary, standby := primaryAndStandby(t)
			w := newWarehouse(t, scheme+"://postgres@"+primary.Addr()+","+standby.Addr()+"/postgres?sslmode=disable")
			stopReplication(t, primary, standby)
			advanceWAL(t, primary)
			w.sellThrough(t, func() {
				must(t, primary.Kill())
				must(t, standby.Promote(expect.Context(t)))
			})
		})
	}
}

// The old primary is on the earlier timeline, so its tokens are the lower ones.
func TestInventory_FailoverIsUndone_TokenBaseEndsTheRefusals(t *testing.T) {
	t.Parallel()
	primary, standby := primaryAndStandby(t)
	must(t, primary.Kill())
	must(t, standby.Promote(expect.Context(t)))
	w := newWarehouse(t, standby.URL())
	must(t, lock.Do(expect.Context(t), w.locker, warehouseLock, w.sell))
	must(t, errors.Join(w.locker.Close(), standby.Stop(), primary.Restart()))

	var base string // as in docs/production.md
	must(t, w.db.QueryRow(expect.Context(t), "SELECT (max(token) + 100000000000000)::text FROM interlock_fence").Scan(&base))
	for params, want := range map[string]error{"": fence.ErrStale, "&token_base=" + base: nil} {
		locker, err := lock.Open(expect.Context(t), primary.URL()+params, lock.WithToken())
		must(t, err)
		if err := lock.Do(expect.Context(t), locker, warehouseLock, w.sell); !errors.Is(err, want) {
			t.Errorf("with %q: got %v, want %v", params, err, want)
		}
		must(t, locker.Close())
	}
}

// The server has had a failover before, so the upgrade also sets its timeline back.
func TestInventory_MajorUpgrade_StockIsExact_Extra(t *testing.T) {
	for _, method := range []testserver.UpgradeMethod{testserver.ByPgUpgrade, testserver.ByDump} {
		t.Run(string(method), func(t *testing.T) {
			former, server := primaryAndStandby(t)
			must(t, former.Stop())
			must(t, server.Promote(expect.Context(t)))
			advanceWAL(t, server)
			newWarehouse(t, server.URL()).sellThrough(t, func() { server.Upgrade(t, method) })
		})
	}
}

func primaryAndStandby(t *testing.T) (primary, standby *testserver.Postgres) {
	primary = testserver.NeedPostgres(t, testserver.PostgresOptions{Own: true})
	return primary, testserver.NeedPostgres(t, testserver.PostgresOptions{StandbyOf: primary})
}

// stopReplication lets the standby catch up, and disconnects it.
func stopReplication(t *testing.T, primary, standby *testserver.Postgres) {
	db := catalog.ExecSQL(t, "pgx", primary.URL())
	await := func(what, query string) {
		expect.Within(t, time.Minute, what, func() (ok bool) {
			must(t, db.QueryRowContext(expect.Context(t), query).Scan(&ok))
			return ok
		})
	}
	await("the standby to catch up", "SELECT count(*) = 1 FROM pg_stat_replication WHERE flush_lsn >= pg_current_wal_flush_lsn()")
	catalog.ExecSQL(t, "pgx", standby.URL(), "ALTER SYSTEM SET primary_conninfo = ''", "SELECT pg_reload_conf()")
	await("the standby to disconnect", "SELECT count(*) = 0 FROM pg_stat_replication")
}

// advanceWAL begins a new WAL segment, which is further than the sales of a test get.
func advanceWAL(t *testing.T, server *testserver.Postgres) {
	catalog.ExecSQL(t, "pgx", server.URL(), "SELECT pg_logical_emit_message(true, 'test', ''), pg_switch_wal()")
}

// warehouse keeps its stock and its fence on another server than its locks.
type warehouse struct {
	locker lock.Locker
	db     *pgxpool.Pool
}

const (
	warehouseLock = "sku:42"
	initialStock  = 100
)

func newWarehouse(t *testing.T, lockURL string) warehouse {
	ctx := expect.Context(t)
	url := testserver.NeedPostgres(t, testserver.PostgresOptions{Own: true}).URL()
	db, err := pgxpool.New(ctx, url)
	must(t, err)
	t.Cleanup(db.Close)
	must(t, pgxfence.Migrate(ctx, db))
	_, err = db.Exec(ctx, "CREATE TABLE stock (available int)")
	must(t, err)
	_, err = db.Exec(ctx, "INSERT INTO stock VALUES ($1)", initialStock)
	must(t, err)
	locker, err := lock.Open(ctx, lockURL, lock.WithToken(), lock.Logger(slog.New(slog.NewTextHandler(t.Output(), nil))))
	must(t, err)
	t.Cleanup(func() { _ = locker.Close() })
	return warehouse{locker, db}
}

// sellThrough has a holder read the stock before the event, and write after new holders have sold.
func (w warehouse) sellThrough(t *testing.T, event func()) {
	const newHolders = 50
	paused, err := w.locker.Acquire(expect.Context(t), warehouseLock)
	must(t, err)
	pausedToken, _ := paused.Token()
	pausedStock, err := w.read(expect.Context(t), pausedToken)
	must(t, err)

	event()
	_ = paused.Release(expect.Context(t)) // the lock is lost, but its Locker may not know yet
	sold := 0
	for range newHolders {
		if err := lock.Do(expect.Context(t), w.locker, warehouseLock, w.sell); err == nil {
			sold++
		} else if !errors.Is(err, fence.ErrStale) {
			t.Fatal(err)
		}
	}
	lateErr := w.write(expect.Context(t), pausedToken, pausedStock-1)

	var stock int
	must(t, w.db.QueryRow(expect.Context(t), "SELECT available FROM stock").Scan(&stock))
	t.Logf("%d of %d new holders have sold, the old holder's write returned %v, and the stock is %d of %d", sold, newHolders, lateErr, stock, initialStock)
	if sold != newHolders || !errors.Is(lateErr, fence.ErrStale) || stock != initialStock-newHolders {
		t.Error("want a sale by each new holder, ErrStale for the old one, and no other change of the stock")
	}
}

func (w warehouse) sell(ctx context.Context, h *lock.Handle) error {
	token, _ := h.Token()
	stock, err := w.read(ctx, token)
	if err != nil {
		return err
	}
	return w.write(ctx, token, stock-1)
}

func (w warehouse) read(ctx context.Context, token lock.Token) (stock int, err error) {
	err = pgxfence.Write(ctx, w.db, warehouseLock, token, func(tx pgx.Tx) error {
		return tx.QueryRow(ctx, "SELECT available FROM stock").Scan(&stock)
	})
	return stock, err
}

func (w warehouse) write(ctx context.Context, token lock.Token, stock int) error {
	return pgxfence.Write(ctx, w.db, warehouseLock, token, func(tx pgx.Tx) error {
		_, err := tx.Exec(ctx, "UPDATE stock SET available = $1", stock)
		return err
	})
}
