package sqltest

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	_ "github.com/lib/pq"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/sqltable"
)

func onDB(t *testing.T, db *sql.DB, d sqltable.Dialect) lock.Locker {
	t.Helper()
	l, err := sqltable.New(bounded(t), db, d, sqltable.Options{})
	must(t, err)
	t.Cleanup(func() { l.Close() })
	return l
}

func hold(t *testing.T, l lock.Locker, name string, ttl time.Duration) *lock.Handle {
	t.Helper()
	h, err := l.Acquire(bounded(t), name, lock.TTL(ttl))
	must(t, err)
	return h
}

// A primary without its synchronous standby commits a write once the wait is canceled.
func TestExtend_UnreplicatedWriteProvesNothing(t *testing.T) {
	t.Parallel()
	d := startPostgres(t)
	const waiting = " FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
	byAdmin := hold(t, open(t, d.url), "canceled by an administrator", time.Hour)
	var byDriver []*lock.Handle
	for _, name := range []string{"postgres", "pgx"} {
		byDriver = append(byDriver, hold(t, onDB(t, openDB(t, name, d.source), sqltable.Postgres), name, time.Hour))
	}
	d.exec(t, "ALTER SYSTEM SET synchronous_standby_names = 'gone'", "SELECT pg_reload_conf()", "CHECKPOINT") // the checkpointer applies it

	extended := make(chan error, 1)
	go func() { extended <- byAdmin.Extend(bounded(t), 2*time.Hour) }()
	expect.Within(t, time.Minute, "a commit to wait", func() bool { return d.count(t, "SELECT count(pg_cancel_backend(pid))"+waiting) > 0 })
	if err := <-extended; !errors.Is(err, lock.ErrUnavailable) { // its ctx bounds the wait
		t.Errorf("Extend that an administrator canceled: %v", err)
	}
	var wg sync.WaitGroup
	for _, h := range byDriver {
		wg.Go(func() {
			if err := h.Extend(bounded(t), 2*time.Hour); !errors.Is(err, lock.ErrUnavailable) {
				t.Errorf("Extend with the driver %s: %v", h.Name(), err)
			}
		})
	}
	wg.Wait()
	expect.Within(t, time.Minute, "the writes to be visible", func() bool { return d.count(t, "SELECT count(*)"+waiting) == 0 })
	for _, h := range append(byDriver, byAdmin) {
		wg.Go(func() {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			if err := h.Confirm(ctx); err == nil {
				t.Errorf("%s: Confirm succeeds without the standby", h.Name())
			}
		})
	}
	wg.Wait()
	d.exec(t, "ALTER SYSTEM RESET synchronous_standby_names", "SELECT pg_reload_conf()")
}

// readOnly checks that a server grants and renews nothing between two statements, even to an
// administrator on a session from before.
func (d *database) readOnly(t *testing.T, l lock.Locker, on, off func()) {
	t.Helper()
	h := hold(t, l, "held", time.Hour)
	on()
	wantError(t, h.Confirm(bounded(t)), lock.ErrUnavailable, "")
	_, err := l.TryAcquire(bounded(t), "new")
	wantError(t, err, lock.ErrUnavailable, "read-only")
	off()
	expect.Within(t, time.Minute, "a renewal", func() bool { return h.Confirm(bounded(t)) == nil })
	must(t, h.Release(bounded(t)))
}

func (d *database) readOnlyForRoot(t *testing.T) {
	on, off := func() { d.exec(t, "SET GLOBAL read_only = ON") }, func() { d.exec(t, "SET GLOBAL read_only = OFF") }
	defer off()
	d.readOnly(t, open(t, d.url), on, off)
	d.readOnly(t, onDB(t, openDB(t, d.driver, d.source), d.dialect), on, off)
}

func TestOpen_BinaryLog(t *testing.T) {
	t.Parallel()
	d := startMySQL(t, testserver.MariaDBOptions{Args: []string{"--log-bin=binlog", "--server-id=1", "--binlog-format=STATEMENT"}})
	wantVolatile(t, d.url, "sync_binlog")
	d.exec(t, "SET GLOBAL sync_binlog = 1")
	if g := open(t, d.url).Guarantees(); g.Fencing != lock.FencingDurable {
		t.Errorf("with sync_binlog=1 it promises %+v", g)
	}
	d.readOnlyForRoot(t)
	rows, err := d.admin.QueryContext(bounded(t), "SHOW BINLOG EVENTS")
	must(t, err)
	defer rows.Close()
	updates := 0
	for rows.Next() {
		var other any
		var statement string
		must(t, rows.Scan(&other, &other, &other, &other, &other, &statement))
		if updates += strings.Count(statement, "SET version = "); strings.Contains(statement, "read_only") {
			t.Errorf("a replica would skip %s", statement)
		}
	}
	if must(t, rows.Err()); updates == 0 {
		t.Error("the binary log has no update")
	}
}

func TestSwitchover_PooledSessionFromBefore(t *testing.T) {
	t.Parallel()
	var servers [2]*database
	var poolers []string
	for i := range servers {
		servers[i] = startPostgres(t)
		servers[i].exec(t, "CREATE USER app SUPERUSER")
		must(t, open(t, servers[i].url).Close())
		poolers = append(poolers, testserver.NeedPgBouncer(t, servers[i].server.(*testserver.Postgres), "transaction", "default_pool_size=1").Addr())
	}
	old, url := servers[0], "postgres+table://postgres@"+strings.Join(poolers, ",")+"/postgres?sslmode=disable&target_session_attrs=read-write"
	running := open(t, url)
	old.exec(t, "ALTER ROLE app SET default_transaction_read_only = off", "ALTER DATABASE postgres SET default_transaction_read_only = on")
	for name, l := range map[string]lock.Locker{"running": running, "started": open(t, url)} {
		hold(t, l, name, time.Hour)
		if servers[1].count(t, "SELECT count(*)"+rowOf(name)) != 1 {
			t.Errorf("the %s Locker has its lock at the old primary", name)
		}
	}
	_, err := lock.Open(bounded(t), "postgres+table://postgres@"+poolers[0]+"/postgres?sslmode=disable")
	wantError(t, err, lock.ErrUnsupported, "primary")
	token(t, open(t, old.as("app")), "the role's own setting counts")
	token(t, onDB(t, openDB(t, "pgx", old.source+"&default_transaction_read_only=off"), sqltable.Postgres), "so does the client's")
}

// All idle connections of the application lead to a former primary, on which they stay read-only.
func TestSwitchover_DiscardsBorrowedConnections(t *testing.T) {
	t.Parallel()
	d := startPostgres(t)
	db := openDB(t, "pgx", d.source)
	db.SetMaxIdleConns(10)
	l := onDB(t, db, sqltable.Postgres)
	h := hold(t, l, "name", time.Hour)
	conns := make([]*sql.Conn, 9)
	for i := range conns {
		var err error
		conns[i], err = db.Conn(bounded(t))
		must(t, err)
		_, err = conns[i].ExecContext(bounded(t), "SET default_transaction_read_only = on")
		must(t, err)
	}
	for _, conn := range conns {
		must(t, conn.Close())
	}
	must(t, h.Confirm(bounded(t)))
	token(t, l, "other")
}

// lockedRow deletes rows in a transaction that stays open.
func (d *database) lockedRow(t *testing.T) {
	own, err := lock.OpenBackend(bounded(t), d.url)
	must(t, err)
	defer own.Close()
	borrowed, err := sqltable.NewBackend(bounded(t), openDB(t, d.driver, d.source), d.dialect, sqltable.Options{})
	must(t, err)
	defer borrowed.Close()
	for prefix, s := range map[string]driver.Store{"own": own, "borrowed": borrowed} {
		claims := make([]*driver.Claim, 50)
		for i := range claims {
			claims[i] = &driver.Claim{Name: fmt.Sprint(prefix, i), ID: fmt.Sprint("id", i), TTL: time.Hour, Op: driver.Take, Sent: driver.Now()}
		}
		s.Do(bounded(t), claims)
		renew := func(claims []*driver.Claim, locked int) {
			t.Helper()
			for _, c := range claims {
				c.Op, c.TTL, c.Sent, c.Answer = driver.Renew, c.TTL+time.Hour, driver.Now(), driver.Answer{}
			}
			s.Do(bounded(t), claims)
			for i, c := range claims {
				if i < locked {
					wantError(t, c.Err, lock.ErrUnavailable, "another transaction")
				} else if c.State != driver.Granted {
					t.Fatalf("%s beside %d locked rows: %+v", c.Name, locked, c.Answer)
				}
			}
		}
		tx, err := d.admin.BeginTx(t.Context(), nil)
		must(t, err)
		for _, c := range claims[:10] {
			_, err = tx.ExecContext(bounded(t), "DELETE"+rowOf(c.Name))
			must(t, err)
		}
		if prefix == "own" {
			renew(claims[:1], 1)
		}
		renew(claims, 10)
		renew(claims[9:10], 1)
		renew(claims[10:11], 0)
		must(t, tx.Rollback())
		renew(claims, 0)
	}
}

// unknownErrors has a trigger raise what Group Replication answers while it stops or changes its primary.
func (d *database) unknownErrors(t *testing.T) {
	l := open(t, d.url)
	h := hold(t, l, "name", time.Hour)
	for number, want := range map[int]error{3100: lock.ErrUnavailable, 4094: lock.ErrUnavailable, 1227: lock.ErrRefused} {
		d.exec(t, fmt.Sprintf("CREATE TRIGGER refuse BEFORE UPDATE ON interlock_lease FOR EACH ROW SIGNAL SQLSTATE 'HY000' SET MYSQL_ERRNO = %d", number))
		wantError(t, h.Confirm(bounded(t)), want, fmt.Sprint(number))
		d.exec(t, "DROP TRIGGER refuse")
		must(t, h.Confirm(bounded(t)))
	}
}

// Callers at the same time would each like a connection.
func TestConfirm_NoNewConnections(t *testing.T) {
	t.Parallel()
	d := startPostgres(t)
	d.exec(t, "CREATE USER app", "GRANT CREATE ON SCHEMA public TO app")
	l := open(t, d.as("app"))
	d.exec(t, "ALTER USER app NOLOGIN")
	var wg sync.WaitGroup
	for i := range 10 {
		h := hold(t, l, fmt.Sprint(i), time.Hour)
		wg.Go(func() {
			for range 10 {
				if err := h.Confirm(bounded(t)); err != nil {
					t.Error(err)
				}
			}
		})
	}
	wg.Wait()
}

func TestConfirm_ServerClosedARecentConnection(t *testing.T) {
	t.Parallel()
	d := startMySQL(t, testserver.MariaDBOptions{})
	d.exec(t, "CREATE USER app", "GRANT ALL ON test.* TO app")
	h := hold(t, open(t, strings.Replace(d.url, "root@", "app@", 1)), "job", time.Hour)
	for range 5 {
		must(t, h.Confirm(bounded(t)))
		expect.Within(t, time.Minute, "the end of the connections", func() bool {
			d.exec(t, "KILL USER app") // each time: the sweep that follows an acquisition may log in later
			return d.count(t, "SELECT COUNT(*) FROM information_schema.PROCESSLIST WHERE USER = 'app'") == 0
		})
	}
}

func TestNew_LibPQBehindTransactionPooler(t *testing.T) {
	t.Parallel()
	d := startPostgres(t)
	url := testserver.NeedPgBouncer(t, d.server.(*testserver.Postgres), "transaction", "default_pool_size=2").URL()
	s, err := sqltable.NewBackend(bounded(t), openDB(t, "postgres", url), sqltable.Postgres, sqltable.Options{})
	must(t, err)
	defer s.Close()
	batch := newClaims("id", 3)
	call(t, s, driver.Take, batch)
	wantState(t, batch, driver.Granted)
	call(t, s, driver.Free, batch)
	wantState(t, batch, driver.Gone)

	var holders atomic.Int32
	var wg sync.WaitGroup
	var lockers []lock.Locker
	for range 8 {
		lockers = append(lockers, onDB(t, openDB(t, "postgres", url), sqltable.Postgres))
	}
	for _, l := range lockers {
		wg.Go(func() {
			for range 4 {
				if err := lock.Do(bounded(t), l, `it's \ <a> ? $1`, func(ctx context.Context, h *lock.Handle) error {
					defer holders.Add(-1)
					if holders.Add(1) > 1 {
						return errors.New("two holders")
					}
					return h.Confirm(ctx)
				}, lock.Owner(`o'<\?`)); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	wg.Wait()
}

func TestDoctor_AdvisesOwnSchema(t *testing.T) {
	t.Parallel()
	d := startPostgres(t)
	d.exec(t, "CREATE TABLE orders (id int)")
	if got := findings(t, d.url); !strings.Contains(got, "table=locks.lease") {
		t.Errorf("beside the application's tables: %s", got)
	}
	token(t, open(t, d.with("table=locks.lease")), "name")
	if got := findings(t, d.with("table=locks.lease")); strings.Contains(got, "migration") {
		t.Errorf("in a schema of its own: %s", got)
	}
}
