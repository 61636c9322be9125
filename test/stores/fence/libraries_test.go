package sqltest

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"math"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jmoiron/sqlx"
	"github.com/uptrace/bun"
	"gorm.io/gorm"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/fence"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
	pglock "github.com/interlock-go/lock/postgres"
	"github.com/interlock-go/lock/sqltable"
)

// libraryTests run in this order, on one database for each library.
var libraryTests = []struct {
	name         string
	run          func(t *testing.T, c *libraryClient)
	onlyPostgres bool
}{
	{"fence keeps odd names apart", fenceKeepsNamesApart, false},
	{"fence checks several resources", fenceChecksSeveral, false},
	{"the recipe takes a cart", recipeTakesCart, true},
	{"fence under contention loses no update", fenceUnderContention, false},
	{"shared writers end at a takeover", sharedWritersEndAtTakeover, false},
	{"fence waits until the deadline", fenceWaitsUntilDeadline, true},
	{"takeover ends a silent transaction", takeoverEndsSilentTransaction, true},
	{"refused commit is not unconfirmed", refusedCommitIsKnown, true},
	{"token 0 passes no comparison", zeroPassesNoComparison, false},
	{"lock table excludes", lockTableExcludes, false},
	{"transaction lock under contention", txLockUnderContention, true},
	{"transaction lock excludes a Locker", txLockExcludesLocker, true},
	{"transaction lock refuses a snapshot", txLockRefusesSnapshot, true},
	{"wrapper that drops arguments is refused", droppedArgumentsAreRefused, true},
}

func TestLibraries_Postgres(t *testing.T) {
	t.Parallel()
	p := testserver.NeedPostgres(t, testserver.PostgresOptions{Own: true, Settings: []string{"max_connections=200"}})
	testLibraries(t, postgresLibraries, onServer(t, "pgx", p.URL(), func(name string) string {
		return fmt.Sprintf("postgres://postgres@%s/%s?sslmode=disable", p.Addr(), name)
	}, database{SQL: fence.Postgres}))
}

func TestLibraries_MariaDB(t *testing.T) { testMySQLLibraries(t, testserver.MariaDBOptions{}) }
func TestLibraries_MySQL_Extra(t *testing.T) {
	testMySQLLibraries(t, testserver.MariaDBOptions{MySQL: true})
}

func testMySQLLibraries(t *testing.T, o testserver.MariaDBOptions) {
	t.Parallel()
	dsn := testserver.NeedMariaDBWith(t, o).DSN()
	testLibraries(t, mysqlLibraries, onServer(t, "mysql", dsn, func(name string) string {
		return strings.Replace(dsn, "/test", "/"+name, 1)
	}, database{SQL: fence.MySQL}))
}

func TestLibraries_SQLite(t *testing.T) {
	t.Parallel()
	testLibraries(t, sqliteLibraries, sqlite("_pragma=busy_timeout(20000)&_pragma=journal_mode(wal)")(t))
}

func testLibraries(t *testing.T, libraries []library, create func(*testing.T) *database) {
	t.Run("own column", func(t *testing.T) { testOwnColumn(t, create) })
	var wg sync.WaitGroup // they mostly wait, and t.Parallel runs only one for each processor
	defer wg.Wait()
	for _, l := range libraries {
		d := create(t)
		wg.Go(func() {
			t.Run(l.name, func(t *testing.T) {
				d.driver, d.dsn = l.driver, d.dsn+l.parameters
				d.DB = connect(t, d.driver, d.dsn)
				d.SetMaxIdleConns(contenders)
				c := l.open(t, d)
				must(t, c.migrate(expect.Context(t), "other_fence"))
				exec(t, d.DB, "DROP TABLE other_fence")
				for _, test := range libraryTests {
					if !test.onlyPostgres || d.SQL == fence.Postgres {
						t.Run(test.name, func(t *testing.T) { test.run(t, c) })
					}
				}
			})
		})
	}
}

// oddNames break a statement, or become equal, if a driver writes them into it as text.
var oddNames = []string{"n", "n\x00", "n\xff", "n\xfe", "n\ufffd", `n'`, `n\'`, `n\x6e`, "n?", "n$1", `n",{`, "n--"}

const contenders, turns = 4, 5

// contend calls f from several goroutines, several times in each.
func contend(t *testing.T, f func(contender int) error) {
	var wg sync.WaitGroup
	for contender := range contenders {
		wg.Go(func() {
			for range turns {
				if err := f(contender); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	wg.Wait()
}

// sellSlowly loses updates unless something keeps other transactions out.
func sellSlowly(tx libraryTx) error {
	var n int
	if err := tx.scan(&n, "SELECT n FROM stock WHERE sku = 'a'"); err != nil {
		return err
	}
	time.Sleep(2 * time.Millisecond)
	return tx.exec("UPDATE stock SET n = ? WHERE sku = 'a'", n-1)
}

func noStatements(libraryTx) error { return nil }

func wantErrorIs(t *testing.T, what string, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Errorf("%s: got %v, want %v", what, err, want)
	}
}

func wantSold(t *testing.T, d *database, before int, sales int64) {
	t.Helper()
	if gone := before - d.stock(t); int64(gone) != sales || sales == 0 {
		t.Errorf("%d sales were accepted, and the stock shows %d", sales, gone)
	}
}

func fenceKeepsNamesApart(t *testing.T, c *libraryClient) {
	ctx, abort := expect.Context(t), errors.New("abort")
	wantErrorIs(t, "no token", c.checkFirst(ctx, "n", 0, noStatements), lock.ErrNoToken)
	wantErrorIs(t, "rollback", c.checkFirst(ctx, "n", math.MaxInt64, func(libraryTx) error { return abort }), abort)
	for i, name := range oddNames {
		token := lock.Token(math.MaxInt64 - 1 - i) // stale for all earlier names
		must(t, c.checkFirst(ctx, name, token, noStatements))
		must(t, c.checkSharedFirst(ctx, name, token, noStatements))
		wantErrorIs(t, fmt.Sprintf("%q", name), c.write(ctx, name, token-1, noStatements), fence.ErrStale)
		var stored []byte // other libraries must find the same row
		must(t, c.QueryRowContext(ctx, c.rebind("SELECT resource FROM interlock_fence WHERE token = ?"), token).Scan(&stored))
		if string(stored) != name {
			t.Errorf("%q is stored as %q", name, stored)
		}
	}
}

func fenceChecksSeveral(t *testing.T, c *libraryClient) {
	ctx, tokens := expect.Context(t), map[string]lock.Token{}
	for i, name := range oddNames {
		tokens["all "+name] = lock.Token(1<<60 + i)
	}
	check := func(tx libraryTx) error { return tx.checkAll(ctx, tokens) }
	must(t, c.transact(ctx, check))
	for name, token := range tokens {
		wantErrorIs(t, fmt.Sprintf("%q", name), c.write(ctx, name, token-1, noStatements), fence.ErrStale)
	}
	if c.SQL == fence.Postgres {
		must(t, c.transact(ctx, func(tx libraryTx) error {
			return errors.Join(tx.exec("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ"), check(tx))
		}))
	}
	tokens["all n?"]--
	wantErrorIs(t, "one lower token", c.transact(ctx, check), fence.ErrStale)
}

func fenceUnderContention(t *testing.T, c *libraryClient) {
	ctx, writes := expect.Context(t), []fencedWrite{c.checkFirst, c.write}
	for _, resource := range []string{"a", "c"} { // on Postgres, their keys have different signs
		must(t, c.write(ctx, resource, 1, noStatements))
		before := c.stock(t)
		var calls, sales atomic.Int64
		contend(t, func(contender int) error {
			err := writes[contender%2](ctx, resource, lock.Token(2+calls.Add(1)/3), sellSlowly)
			if errors.Is(err, fence.ErrStale) {
				return nil
			}
			sales.Add(1)
			return err
		})
		wantErrorIs(t, "the first holder", c.checkFirst(ctx, resource, 1, sellSlowly), fence.ErrStale)
		wantSold(t, c.database, before, sales.Load())
	}
}

func sharedWritersEndAtTakeover(t *testing.T, c *libraryClient) {
	ctx, writes := expect.Context(t), []fencedWrite{c.checkSharedFirst, c.writeShared}
	together := int64(contenders)
	if c.SQL == fence.SQLite {
		together = 1
	}
	for _, resource := range []string{"b", "d"} { // on Postgres, their keys have different signs
		must(t, c.writeShared(ctx, resource, 1, noStatements))
		before := c.stock(t)
		var entered, sales atomic.Int64
		waiting, proceed := context.WithCancel(ctx)
		sell := func(tx libraryTx) error {
			if entered.Add(1) == together {
				proceed()
			}
			<-waiting.Done()
			return tx.exec("UPDATE stock SET n = n - 1 WHERE sku = 'a'")
		}
		var atTakeover int
		var successor sync.WaitGroup
		successor.Go(func() {
			<-waiting.Done()
			err := c.write(ctx, resource, 2, func(tx libraryTx) error { return tx.scan(&atTakeover, "SELECT n FROM stock") })
			wantErrorIs(t, "a takeover, once all writers are in their transactions", err, nil)
		})
		contend(t, func(contender int) error {
			err := writes[contender%2](ctx, resource, 1, sell)
			proceed() // after an error, the others would wait in vain
			if errors.Is(err, fence.ErrStale) {
				return nil
			}
			sales.Add(1)
			return err
		})
		successor.Wait()
		for _, write := range writes {
			wantErrorIs(t, "after the takeover", write(ctx, resource, 1, sell), fence.ErrStale)
		}
		wantSold(t, c.database, before, sales.Load())
		if left := c.stock(t); left != atTakeover {
			t.Errorf("the successor read %d, and then the stock became %d", atTakeover, left)
		}
	}
}

func fenceWaitsUntilDeadline(t *testing.T, c *libraryClient) {
	ctx := expect.Context(t)
	err := c.checkFirst(ctx, "busy", 1, func(libraryTx) error {
		return c.transact(ctx, func(tx libraryTx) error {
			short, cancel := context.WithTimeout(ctx, 200*time.Millisecond)
			defer cancel()
			return tx.check(short, "busy", 2)
		})
	})
	wantErrorIs(t, "behind an open transaction", err, context.DeadlineExceeded)
}

func takeoverEndsSilentTransaction(t *testing.T, c *libraryClient) {
	ctx, holder := expect.Context(t), openTx{sql: beginSnapshot(t, connect(t, c.driver, c.dsn))}
	defer holder.sql.Rollback()
	must(t, c.IdleTimeout(3*time.Second).Check(ctx, holder.sql, "silent", 1))
	must(t, holder.exec(ctx, "SET LOCAL idle_in_transaction_session_timeout = 0"))
	var prepared int
	must(t, c.checkFirst(ctx, "silent", 2, func(tx libraryTx) error {
		return tx.scan(&prepared, "SELECT count(*) FROM pg_prepared_statements WHERE statement LIKE 'SELECT pg_terminate_backend%'")
	}))
	if prepared > 0 {
		t.Error("pg_terminate_backend was prepared, which Pgpool-II takes for a shutdown of the server")
	}
}

func refusedCommitIsKnown(t *testing.T, c *libraryClient) {
	exec(t, c.DB, "CREATE TABLE deferred (n int UNIQUE INITIALLY DEFERRED)")
	err := c.write(expect.Context(t), "deferred", 1, func(tx libraryTx) error { return tx.exec("INSERT INTO deferred VALUES (1), (1)") })
	if err == nil || errors.Is(err, fence.ErrUnconfirmed) || !strings.Contains(err.Error(), "duplicate key") {
		t.Errorf("got %v, want only the server's refusal", err)
	}
}

// Programs rely on this in statements of their own.
func zeroPassesNoComparison(t *testing.T, c *libraryClient) {
	exec(t, c.DB, "ALTER TABLE stock ADD COLUMN last_token BIGINT DEFAULT 0")
	for token, want := range map[lock.Token]int{0: 0, 1: 1} {
		before := c.stock(t)
		must(t, c.transact(expect.Context(t), func(tx libraryTx) error {
			return tx.exec("UPDATE stock SET n = n - 1 WHERE last_token <= ?", token)
		}))
		if got := before - c.stock(t); got != want {
			t.Errorf("token %d changed %d rows, want %d", token, got, want)
		}
	}
}

func lockTableExcludes(t *testing.T, c *libraryClient) {
	const owner = `it's \ "$1" ? -- é`
	ctx := expect.Context(t)
	var lockers [2]lock.Locker
	for i := range lockers {
		l, err := c.lockTable(ctx, sqltable.Options{Prefix: owner})
		must(t, err)
		t.Cleanup(func() { _ = l.Close() })
		lockers[i] = l
	}
	for i, name := range oddNames {
		_, err := lockers[i%2].Acquire(ctx, name, lock.Owner(owner))
		must(t, err)
		holders, err := lock.Inspect(ctx, lockers[1-i%2], name)
		if err != nil || len(holders) != 1 || holders[0].Owner != owner {
			t.Errorf("%q is held by %+v: %v", name, holders, err)
		}
	}
	var inside atomic.Int64
	contend(t, func(contender int) error {
		return lock.Do(ctx, lockers[contender%2], "a", func(ctx context.Context, h *lock.Handle) error {
			defer inside.Add(-1)
			if inside.Add(1) > 1 {
				return errors.New("two holders")
			}
			return h.Confirm(ctx)
		}, lock.Owner(owner))
	})
}

func droppedArgumentsAreRefused(t *testing.T, c *libraryClient) {
	for _, call := range []func(context.Context, fence.Tx) error{
		func(ctx context.Context, tx fence.Tx) error { return c.CheckTx(ctx, tx, "wrapped", 1) },
		func(ctx context.Context, tx fence.Tx) error { return pglock.InSQLTx(ctx, tx, "", "wrapped") },
	} {
		err := openBun(c.database).RunInTx(expect.Context(t), nil, func(ctx context.Context, tx bun.Tx) error {
			must(t, call(ctx, &tx))
			return call(ctx, struct{ bun.Tx }{tx})
		})
		if !errors.Is(err, lock.ErrInvalid) || !strings.Contains(err.Error(), "pass the *sql.Tx") {
			t.Errorf("got %v, want ErrInvalid with the remedy", err)
		}
	}
}

// Outside a transaction, a lock would end with the statement that took it.
func TestLibraries_NoTransactionIsRefused(t *testing.T) {
	for _, handle := range []any{&sql.DB{}, &sql.Conn{}, &sqlx.DB{}, &sqlx.Conn{}, &bun.DB{}, &bun.Conn{}, &gorm.DB{}, &gorm.PreparedStmtDB{}} {
		switch handle.(type) {
		case fence.Tx, pglock.SQLTx:
			t.Errorf("%T passes for a transaction", handle)
		}
	}
	for _, tx := range []fence.Tx{nil, (*sql.Tx)(nil), (*sqlx.Tx)(nil), bun.Tx{}} {
		wantErrorIs(t, fmt.Sprintf("CheckTx of a nil %T", tx), fence.Postgres.CheckTx(t.Context(), tx, "n", 1), lock.ErrInvalid)
		wantErrorIs(t, fmt.Sprintf("InSQLTx of a nil %T", tx), pglock.InSQLTx(expect.Context(t), tx, "", "n"), lock.ErrInvalid)
	}
}
