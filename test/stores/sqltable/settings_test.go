package sqltest

import (
	"context"
	"errors"
	"net"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/postgres"
	"github.com/interlock-go/lock/sqltable"
)

func TestTwoRolesShareOneTable(t *testing.T) {
	t.Parallel()
	d := startPostgres(t)
	for _, role := range []string{"api", "worker"} { // the default search_path begins with the role's own schema
		d.exec(t, "CREATE USER "+role, "CREATE SCHEMA AUTHORIZATION "+role, "GRANT CREATE ON SCHEMA public TO "+role)
	}
	_, err := open(t, d.as("api")).Acquire(bounded(t), "name")
	must(t, err)
	_, err = lock.Open(bounded(t), d.as("worker"))
	wantError(t, err, lock.ErrRefused, `TO worker`)
	d.exec(t, "GRANT ALL ON interlock_lease TO worker")
	_, err = open(t, d.as("worker")+"&search_path=worker&table=interlock_lease").TryAcquire(bounded(t), "name")
	wantError(t, err, lock.ErrHeld, "")
}

func TestPostgresSettings(t *testing.T) {
	t.Parallel()
	d := startPostgres(t, "synchronous_commit=off", "wal_writer_delay=10s", "default_transaction_isolation=serializable")
	t.Run("serializable", func(t *testing.T) {
		var wg sync.WaitGroup
		for range 6 {
			l := open(t, d.url)
			for _, name := range []string{"a", "b", "c"} {
				wg.Go(func() {
					for range 10 {
						h, err := l.Acquire(bounded(t), name)
						if err = errors.Join(err, h.Release(bounded(t))); err != nil {
							t.Error(err)
						}
					}
				})
			}
		}
		wg.Wait()
	})
	t.Run("a crash with asynchronous commits", func(t *testing.T) {
		_, err := open(t, d.url).Acquire(bounded(t), "name", lock.TTL(time.Hour))
		must(t, err)
		must(t, d.server.Kill())
		must(t, d.server.Restart())
		_, err = open(t, d.url).TryAcquire(bounded(t), "name")
		wantError(t, err, lock.ErrHeld, "")
	})
	t.Run("unlogged", func(t *testing.T) {
		open(t, d.url)
		d.exec(t, "ALTER TABLE interlock_lease SET UNLOGGED")
		wantVolatile(t, d.url, "unlogged")
	})
	t.Run("read-only", func(t *testing.T) {
		d.exec(t, "CREATE USER reader", "ALTER USER reader SET default_transaction_read_only = on")
		_, err := lock.Open(bounded(t), d.as("reader"))
		wantError(t, err, lock.ErrUnsupported, "primary")
	})
}

func wantVolatile(t *testing.T, url, cause string) {
	t.Helper()
	if g := open(t, url).Guarantees(); g.Fencing != lock.FencingVolatile || g.Survives != 0 {
		t.Errorf("it promises %+v", g)
	}
	if got := findings(t, url); !strings.Contains(got, cause) {
		t.Errorf("doctor: %s; want %s", got, cause)
	}
}

func TestDoctor_PostgresRisks(t *testing.T) {
	t.Parallel()
	// With synchronous_commit=local, the test's own statements need no standby.
	d := startPostgres(t, "synchronous_standby_names=gone", "synchronous_commit=local", "full_page_writes=off")
	if got := findings(t, d.url); !strings.Contains(got, "{true synchronous_commit is local") || !strings.Contains(got, "{false full_page_writes is off") {
		t.Errorf("got %s, want both settings", got)
	}
	d.exec(t, "ALTER ROLE CURRENT_USER SET synchronous_commit = on")
	if got := findings(t, d.url); strings.Contains(got, "synchronous_commit") {
		t.Errorf("after the advice: %s", got)
	}
}

func TestMySQLSettings(t *testing.T) {
	t.Parallel()
	d := startMySQL(t, testserver.MariaDBOptions{Args: []string{"--innodb-doublewrite=0"}})
	if got := findings(t, d.url); !strings.Contains(got, "innodb_doublewrite") {
		t.Errorf("without the doublewrite buffer: %s", got)
	}
	_, err := lock.Open(bounded(t), strings.TrimSuffix(d.url, "/test"))
	wantError(t, err, lock.ErrInvalid, "/database")

	_, err = sqltable.New(bounded(t), openDB(t, "mysql", d.source+"?autocommit=0"), sqltable.MySQL, sqltable.Options{})
	wantError(t, err, lock.ErrUnsupported, "autocommit")
	_, err = open(t, d.with("autocommit=0&parseTime=true&charset=latin1&collation=gbk_bin")).Acquire(bounded(t), "Name ")
	must(t, err)
	other := open(t, d.url)
	_, err = other.TryAcquire(bounded(t), "Name ")
	wantError(t, err, lock.ErrHeld, "")

	d.exec(t, "SET GLOBAL innodb_flush_log_at_trx_commit = 2")
	wantVolatile(t, d.url, "innodb_flush_log_at_trx_commit")
	d.exec(t, "SET GLOBAL read_only = ON")
	_, err = lock.Open(bounded(t), d.url)
	wantError(t, err, lock.ErrUnsupported, "primary")
}

func TestRefusedDatabases(t *testing.T) {
	_, err := sqltable.New(bounded(t), openDB(t, "sqlite", ":memory:"), sqltable.SQLite, sqltable.Options{})
	wantError(t, err, lock.ErrUnsupported, "in-memory")
	db := openDB(t, "sqlite", filepath.Join(t.TempDir(), "db"))
	_, err = sqltable.New(bounded(t), db, "oracle", sqltable.Options{})
	wantError(t, err, lock.ErrInvalid, "dialect")
	_, err = sqltable.New(bounded(t), db, sqltable.Postgres, sqltable.Options{})
	if err == nil {
		t.Error("New accepts the wrong dialect")
	}
	_, err = sqltable.New(bounded(t), db, sqltable.SQLite, sqltable.Options{Prefix: strings.Repeat("p", 129)})
	wantError(t, err, lock.ErrInvalid, "128")
	if n := db.Stats().InUse; n > 0 {
		t.Errorf("%d connections are in use after New failed", n)
	}
	db.SetMaxOpenConns(1)
	_, err = sqltable.New(bounded(t), db, sqltable.SQLite, sqltable.Options{})
	wantError(t, err, lock.ErrInvalid, "SetMaxOpenConns")
}

// TestDefaultSQLite has neither WAL nor a busy timeout, so statements often find the file locked.
func TestDefaultSQLite(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "db")
	var wg sync.WaitGroup
	sold := 0 // guarded by the lock
	for range 5 {
		l, err := sqltable.New(bounded(t), openDB(t, "sqlite", path), sqltable.SQLite, sqltable.Options{})
		must(t, err)
		defer l.Close()
		wg.Go(func() {
			for range 10 {
				if err := lock.Do(bounded(t), l, "name", func(context.Context, *lock.Handle) error { sold++; return nil }); err != nil {
					t.Error(err)
				}
			}
		})
	}
	if wg.Wait(); sold != 50 {
		t.Errorf("sold %d of 50", sold)
	}
}

// TestTimeoutCancelsOnlyDirectStatements counts dials, since pgx cancels over a new connection.
func TestTimeoutCancelsOnlyDirectStatements(t *testing.T) {
	t.Parallel()
	d := startPostgres(t)
	pooler := testserver.NeedPgBouncer(t, d.server.(*testserver.Postgres), "transaction")
	for url, want := range map[string]int32{d.source: 3, pooler.URL(): 2} { // with the replacement
		config, err := pgxpool.ParseConfig(url)
		must(t, err)
		var dials atomic.Int32
		config.ConnConfig.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
			dials.Add(1)
			return new(net.Dialer).DialContext(ctx, network, addr)
		}
		cleaned := make(chan (<-chan struct{}), 4)
		config.BeforeClose = func(conn *pgx.Conn) { cleaned <- conn.PgConn().CleanupDone() }
		pool, err := pgxpool.NewWithConfig(bounded(t), config)
		must(t, err)
		defer pool.Close()
		l, err := postgres.NewTable(bounded(t), pool, sqltable.Options{})
		must(t, err)
		defer l.Close()

		tx, err := d.admin.BeginTx(bounded(t), nil)
		must(t, err)
		_, err = tx.ExecContext(bounded(t), "LOCK interlock_lease")
		must(t, err)
		_, err = l.TryAcquire(bounded(t), "name")
		wantError(t, err, lock.ErrUnavailable, "")
		expect.Within(t, time.Minute, "the connection to close", func() bool { return len(cleaned) > 0 })
		<-<-cleaned // pgx bounds this
		if n := dials.Load(); n != want {
			t.Errorf("%s: %d dials, want %d", url, n, want)
		}
		must(t, tx.Rollback())
	}
}

func TestBehindTransactionPooler(t *testing.T) {
	t.Parallel()
	d := startPostgres(t)
	url := testserver.NeedPgBouncer(t, d.server.(*testserver.Postgres), "transaction", "default_pool_size=1").URL()

	_, err := lock.Open(bounded(t), url)
	wantError(t, err, lock.ErrUnsupported, "postgres+table://")

	pool, err := pgxpool.New(bounded(t), url+"&pool_max_conns=1")
	must(t, err)
	defer pool.Close()
	busy, err := pool.Acquire(bounded(t))
	must(t, err)
	defer busy.Release()
	onPool, err := postgres.NewTable(bounded(t), pool, sqltable.Options{})
	must(t, err)
	defer onPool.Close()
	h, err := onPool.Acquire(bounded(t), "name")
	must(t, err)

	onDB, err := sqltable.New(bounded(t), openDB(t, "pgx", url+"&default_query_exec_mode=exec"), sqltable.Postgres, sqltable.Options{})
	must(t, err)
	defer onDB.Close()
	waiter := expect.InBackground(t, onDB, "name")
	expect.Within(t, time.Minute, "the waiter to queue", func() bool { all, _ := lock.Inspect(bounded(t), onPool, "name"); return len(all) == 2 })
	must(t, h.Confirm(bounded(t)))
	must(t, h.Release(bounded(t)))
	must(t, expect.Next(t, "the waiter", waiter).Release(bounded(t)))

	for range 2 { // the second finds the first's prepared statements
		if _, err = sqltable.NewBackend(bounded(t), openDB(t, "pgx", url), sqltable.Postgres, sqltable.Options{}); err != nil {
			break
		}
	}
	wantError(t, err, lock.ErrRefused, "default_query_exec_mode=exec")
}
