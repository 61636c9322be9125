package sqltest

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"math"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	_ "github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	_ "github.com/jackc/pgx/v5/stdlib"
	_ "modernc.org/sqlite"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/fence"
	"github.com/interlock-go/lock/fence/pgxfence"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/stores/memstore"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

var must = expect.OK

// database is one of those that are supported, with a table of stock.
type database struct {
	fence.SQL
	*sql.DB
	driver, dsn string
	at          func(n int) string // the n-th placeholder
	full        bool               // its transactions are serializable whatever one asks for
}

func question(int) string { return "?" }

// databases has the supported databases. Each function starts a server, and returns a
// function that gives a test its own database there.
var databases = []struct {
	name  string
	start func(t *testing.T) func(t *testing.T) *database
}{
	{"Postgres", func(t *testing.T) func(t *testing.T) *database {
		p := testserver.NeedPostgres(t, testserver.PostgresOptions{Own: true})
		return onServer(t, "pgx", p.URL(), func(name string) string { return fmt.Sprintf("postgres://postgres@%s/%s", p.Addr(), name) },
			database{SQL: fence.Postgres, at: func(n int) string { return fmt.Sprintf("$%d", n) }})
	}},
	{"MariaDB", func(t *testing.T) func(t *testing.T) *database {
		m := testserver.NeedMariaDB(t)
		return onServer(t, "mysql", m.DSN(), func(name string) string { return strings.Replace(m.DSN(), "/test", "/"+name, 1) },
			database{SQL: fence.MySQL, at: question})
	}},
	{"SQLite", sqlite("_pragma=busy_timeout(20000)&_pragma=journal_mode(wal)")},
	{"SQLite as it comes", sqlite("")},
	{"SQLite with immediate transactions", sqlite("_pragma=busy_timeout(20000)&_txlock=immediate")},
}

// tests are run on every database.
var tests = map[string]func(t *testing.T, d *database){
	"tokens are compared":    tokensAreCompared,
	"wrapped transaction":    wrappedTransaction,
	"rollback":               rollback,
	"statement commits":      statementCommits,
	"missing table":          missingTable,
	"migrate at once":        migrateAtOnce,
	"parallel requests":      parallelRequests,
	"race":                   race,
	"raised before the read": raisedBeforeTheRead,
	"several articles":       orderOfSeveralArticles,
}

func TestDatabases(t *testing.T) {
	for _, d := range databases {
		t.Run(d.name, func(t *testing.T) {
			t.Parallel()
			open := d.start(t)
			for name, test := range tests {
				t.Run(name, func(t *testing.T) { test(t, open(t)) })
			}
			if d.name == "Postgres" {
				t.Run("without the right to create", func(t *testing.T) { withoutTheRightToCreate(t, open(t)) })
				t.Run("the lock ends during the COMMIT", func(t *testing.T) { lockEndsDuringCommit(t, open(t)) })
			}
		})
	}
}

// onServer makes a database on a server for each test.
func onServer(t *testing.T, driver, dsn string, called func(name string) string, d database) func(t *testing.T) *database {
	admin, err := sql.Open(driver, dsn)
	must(t, err)
	t.Cleanup(func() { _ = admin.Close() })
	made := 0
	return func(t *testing.T) *database {
		made++
		name := fmt.Sprint("test", made)
		_, err := admin.ExecContext(t.Context(), "CREATE DATABASE "+name)
		must(t, err)
		return opened(t, driver, called(name), d)
	}
}

func sqlite(parameters string) func(t *testing.T) func(t *testing.T) *database {
	return func(*testing.T) func(t *testing.T) *database {
		return func(t *testing.T) *database {
			return opened(t, "sqlite", "file:"+filepath.Join(t.TempDir(), "db")+"?"+parameters, database{SQL: fence.SQLite, at: question, full: true})
		}
	}
}

func opened(t *testing.T, driver, dsn string, d database) *database {
	t.Helper()
	db, err := sql.Open(driver, dsn)
	must(t, err)
	t.Cleanup(func() { _ = db.Close() })
	d.DB, d.driver, d.dsn = db, driver, dsn
	must(t, d.Migrate(t.Context(), db))
	must(t, d.Migrate(t.Context(), db)) // again does no harm
	_, err = db.ExecContext(t.Context(), "CREATE TABLE stock (sku VARCHAR(40) PRIMARY KEY, n BIGINT NOT NULL)")
	must(t, err)
	_, err = db.ExecContext(t.Context(), "INSERT INTO stock VALUES ('a', 1000)")
	must(t, err)
	return &d
}

// in runs a transaction, and rolls it back if f fails.
func (d *database) in(ctx context.Context, level sql.IsolationLevel, f func(tx *sql.Tx) error) error {
	tx, err := d.BeginTx(ctx, &sql.TxOptions{Isolation: level})
	if err != nil {
		return err
	}
	if err := f(tx); err != nil {
		return errors.Join(err, tx.Rollback())
	}
	return tx.Commit()
}

func (d *database) check(ctx context.Context, resource string, token lock.Token) error {
	return d.in(ctx, sql.LevelDefault, func(tx *sql.Tx) error { return d.Check(ctx, tx, resource, token) })
}

func tokensAreCompared(t *testing.T, d *database) {
	compareTokens(t, d.check, func(ctx context.Context, resource string, token lock.Token) error {
		return d.Raise(ctx, d.DB, resource, token)
	})
}

// compareTokens has the rules for tokens and names on any storage.
func compareTokens(t *testing.T, check, raise func(ctx context.Context, resource string, token lock.Token) error) {
	ctx := t.Context()
	for _, step := range []struct {
		token lock.Token
		stale lock.Token // 0: it passes
	}{
		{5, 0}, {5, 0}, {4, 5}, {6, 0}, {5, 6}, {1, 6}, {math.MaxInt64, 0}, {6, math.MaxInt64},
	} {
		err := check(ctx, "r", step.token)
		var stale *fence.StaleError
		switch {
		case step.stale == 0 && err != nil:
			t.Errorf("token %d: %v", step.token, err)
		case step.stale != 0 && (!errors.Is(err, fence.ErrStale) || !errors.As(err, &stale) || *stale != fence.StaleError{Resource: "r", Presented: step.token, Highest: step.stale}):
			t.Errorf("token %d: %v, want stale, with %d", step.token, err, step.stale)
		}
	}
	for _, token := range []lock.Token{0, -1, math.MinInt64} { // these are no tokens
		if err := check(ctx, "fresh", token); !errors.Is(err, lock.ErrNoToken) {
			t.Errorf("token %d: %v, want ErrNoToken", token, err)
		}
	}
	must(t, check(ctx, "fresh", 1))
	must(t, raise(ctx, "raised", 7))
	if err := raise(ctx, "raised", 6); !errors.Is(err, fence.ErrStale) {
		t.Errorf("Raise of a stale token: %v", err)
	}
	for _, name := range []string{"", strings.Repeat("x", fence.MaxResourceLen+1)} {
		if err := check(ctx, name, 1); !errors.Is(err, lock.ErrInvalid) {
			t.Errorf("a resource of %d bytes: %v", len(name), err)
		}
	}
	// Different names stay different, even if they differ only in case, spaces or odd
	// bytes.
	for i, name := range []string{"R", "r ", "r\x00", "\xff", "é", "e\u0301", strings.Repeat("x", fence.MaxResourceLen), strings.Repeat("x", fence.MaxResourceLen-1)} {
		must(t, check(ctx, name, lock.Token(i+1)))
	}
}

func rollback(t *testing.T, d *database) {
	ctx := t.Context()
	tx, err := d.BeginTx(ctx, nil)
	must(t, err)
	must(t, d.Check(ctx, tx, "r", 9))
	must(t, tx.Rollback())
	must(t, d.check(ctx, "r", 3)) // nothing was seen of 9
	if err := d.check(ctx, "r", 2); !errors.Is(err, fence.ErrStale) {
		t.Errorf("2 after 3: %v", err)
	}
}

func statementCommits(t *testing.T, d *database) {
	soldOut := errors.New("sold out")
	commits := map[string]bool{"SELECT 1": false, "SELECT 1 FROM missing": false}
	if d.driver != "sqlite" {
		commits["COMMIT"] = true
		commits["CREATE TABLE report (n INT)"] = d.driver == "mysql"
	}
	for statement, want := range commits {
		before := d.stock(t)
		err := d.Write(t.Context(), d.DB, "r", 1, func(tx *sql.Tx) error {
			_, err := tx.ExecContext(t.Context(), "UPDATE stock SET n = n - 1")
			must(t, err)
			_, err = tx.ExecContext(t.Context(), statement)
			return errors.Join(soldOut, err)
		})
		if written := d.stock(t) != before; !errors.Is(err, soldOut) || written != want || errors.Is(err, fence.ErrUnconfirmed) != want {
			t.Errorf("%s: written: %v, with the error %v", statement, written, err)
		}
	}
}

func missingTable(t *testing.T, d *database) {
	other := *d
	other.SQL = d.Table("nowhere_at_all")
	if err := other.check(t.Context(), "r", 1); err == nil || !strings.Contains(err.Error(), "Migrate") {
		t.Errorf("without the table: %v", err)
	}
	must(t, other.Migrate(t.Context(), d.DB))
	must(t, other.check(t.Context(), "r", 1))
}

// Instances of a program start at once, and each makes the table.
func migrateAtOnce(t *testing.T, d *database) {
	var instances []*sql.DB
	for range 8 {
		db, err := sql.Open(d.driver, d.dsn)
		must(t, err)
		t.Cleanup(func() { _ = db.Close() })
		instances = append(instances, db)
	}
	for round := range 10 {
		var wg sync.WaitGroup
		for _, db := range instances {
			wg.Go(func() {
				if err := d.Table(fmt.Sprint("fence_", round)).Migrate(t.Context(), db); err != nil {
					t.Error(err)
				}
			})
		}
		wg.Wait()
	}
}

// A user of the table need not have permission to create one. (SQLite has no permissions,
// and the tests' MariaDB starts without them.)
func withoutTheRightToCreate(t *testing.T, d *database) {
	for _, statement := range []string{"CREATE ROLE app LOGIN", "GRANT SELECT, INSERT, UPDATE ON interlock_fence TO app"} {
		_, err := d.ExecContext(t.Context(), statement)
		must(t, err)
	}
	app, err := sql.Open(d.driver, strings.Replace(d.dsn, "postgres@", "app@", 1))
	must(t, err)
	t.Cleanup(func() { _ = app.Close() })
	must(t, d.Migrate(t.Context(), app))
	must(t, d.Raise(t.Context(), app, "r", 1))
	if err := d.Table("another").Migrate(t.Context(), app); err == nil || !strings.Contains(err.Error(), "denied") {
		t.Errorf("a table that is not there: %v, want the database's refusal", err)
	}
}

// The database carries out a COMMIT that was sent, so its caller must not be told that the
// lock's end prevented the write.
func lockEndsDuringCommit(t *testing.T, d *database) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	_, err := d.ExecContext(ctx, `CREATE FUNCTION pass() RETURNS trigger LANGUAGE plpgsql AS
			$$BEGIN PERFORM pg_advisory_xact_lock(7); RETURN NULL; END$$;
		CREATE CONSTRAINT TRIGGER slow AFTER UPDATE ON stock DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION pass()`)
	must(t, err)
	pool, err := pgxpool.New(ctx, d.dsn)
	must(t, err)
	t.Cleanup(pool.Close)
	const sell = "UPDATE stock SET n = n - 1"
	writes := map[string]func(ctx context.Context, token lock.Token) error{
		"database/sql": func(ctx context.Context, token lock.Token) error {
			return d.Write(ctx, d.DB, "a", token, func(tx *sql.Tx) error {
				_, err := tx.ExecContext(ctx, sell)
				return err
			})
		},
		"pgx": func(ctx context.Context, token lock.Token) error {
			return pgxfence.Write(ctx, pool, "a", token, func(tx pgx.Tx) error {
				_, err := tx.Exec(ctx, sell)
				return err
			})
		},
	}
	locker, err := lock.New(memstore.New())
	must(t, err)
	t.Cleanup(func() { _ = locker.Close() })
	fenced, err := lock.Fenced(locker, lock.FencingVolatile)
	must(t, err)
	for client, write := range writes {
		for _, answered := range []bool{true, false} {
			t.Run(fmt.Sprintf("%s, answered=%v", client, answered), func(t *testing.T) {
				before := d.stock(t)
				gate, err := d.Conn(ctx)
				must(t, err)
				defer gate.Close()
				_, err = gate.ExecContext(ctx, "SELECT pg_advisory_lock(7)")
				must(t, err)
				result, lost := make(chan error, 1), make(chan struct{})
				go func() {
					result <- fenced.Do(ctx, "a", func(ctx context.Context, h *lock.FencedHandle) error {
						context.AfterFunc(ctx, func() { close(lost) })
						return write(ctx, h.Token())
					})
				}()
				var pid int
				expect.Within(t, 30*time.Second, "a COMMIT under way", func() bool {
					return gate.QueryRowContext(ctx, `SELECT pid FROM pg_locks WHERE locktype = 'advisory' AND NOT granted
						AND database = (SELECT oid FROM pg_database WHERE datname = current_database())`).Scan(&pid) == nil
				})
				holders, err := lock.Inspect(ctx, locker, "a")
				must(t, err)
				must(t, lock.Break(ctx, locker, holders[0]))
				<-lost
				if !answered {
					_, err = gate.ExecContext(ctx, "SELECT pg_terminate_backend($1)", pid)
					must(t, err)
					if err := <-result; !errors.Is(err, fence.ErrUnconfirmed) || errors.Is(err, lock.ErrLost) {
						t.Errorf("no answer to COMMIT: %v, want only ErrUnconfirmed", err)
					}
				}
				_, err = gate.ExecContext(ctx, "SELECT pg_advisory_unlock(7)")
				must(t, err)
				if answered {
					if err := <-result; err != nil || d.stock(t) != before-1 {
						t.Errorf("the COMMIT was carried out: %v, and %d of %d are left", err, d.stock(t), before)
					}
				}
			})
		}
	}
}

// Requests come in parallel, and none fails for it.
func parallelRequests(t *testing.T, d *database) {
	var wg sync.WaitGroup
	for w := range 8 {
		wg.Go(func() {
			for range 10 {
				if err := d.Raise(t.Context(), d.DB, fmt.Sprint("r", w), 1); err != nil {
					t.Errorf("Raise: %v", err)
				}
				if err := d.check(t.Context(), fmt.Sprint("r", w), 1); err != nil {
					t.Errorf("Check: %v", err)
				}
			}
		})
	}
	wg.Wait()
}

// sell takes one from the stock as a holder does, and stops between the read and
// the write.
func (d *database) sell(ctx context.Context, level sql.IsolationLevel, token lock.Token, pause func()) error {
	return d.in(ctx, level, func(tx *sql.Tx) error {
		if err := d.Check(ctx, tx, "a", token); err != nil {
			return err
		}
		var n int
		if err := tx.QueryRowContext(ctx, "SELECT n FROM stock WHERE sku = "+d.at(1), "a").Scan(&n); err != nil {
			return err
		}
		pause()
		_, err := tx.ExecContext(ctx, "UPDATE stock SET n = "+d.at(1)+" WHERE sku = "+d.at(2), n-1, "a")
		return err
	})
}

func (d *database) stock(t *testing.T) (n int) {
	t.Helper()
	must(t, d.QueryRowContext(t.Context(), "SELECT n FROM stock WHERE sku = 'a'").Scan(&n))
	return n
}

// Holders with older, newer and equal tokens race. The stock must show exactly the
// accepted sales, at any isolation level.
func race(t *testing.T, d *database) {
	levels := []sql.IsolationLevel{sql.LevelReadCommitted, sql.LevelRepeatableRead, sql.LevelSerializable}
	if d.full {
		levels = []sql.IsolationLevel{sql.LevelDefault}
	}
	for _, level := range levels {
		t.Run(level.String(), func(t *testing.T) {
			raceHolders(t, int64(level)*1_000_000, d.stock, func(token lock.Token, pause func()) error {
				return d.sell(t.Context(), level, token, pause)
			})
		})
	}
}

// raceHolders sells with tokens above base, on any storage.
func raceHolders(t *testing.T, base int64, stock func(*testing.T) int, sell func(token lock.Token, pause func()) error) {
	before := stock(t)
	var newest atomic.Int64
	newest.Store(base + 3)
	var accepted, stale, repeat atomic.Int64
	var wg sync.WaitGroup
	for w := range 8 {
		wg.Go(func() {
			for i := range 40 {
				token := newest.Load() - int64(i%3) // older ones, too
				if w%2 == 0 {
					token = newest.Add(1)
				}
				err := sell(lock.Token(token), func() {
					if i%8 == 0 {
						time.Sleep(time.Millisecond)
					}
				})
				switch {
				case err == nil:
					accepted.Add(1)
				case errors.Is(err, fence.ErrStale):
					stale.Add(1)
				case again(err):
					repeat.Add(1)
				default:
					t.Error(err)
				}
			}
		})
	}
	wg.Wait()
	t.Logf("%d accepted, %d stale, %d serialization failures and deadlocks", accepted.Load(), stale.Load(), repeat.Load())
	if sold := before - stock(t); int64(sold) != accepted.Load() || sold == 0 {
		t.Errorf("%d were accepted, and the stock shows %d", accepted.Load(), sold)
	}
}

// again tells a serialization failure and a deadlock, of which the transaction
// has to be done again.
func again(err error) bool {
	text := err.Error()
	for _, code := range []string{"40001", "40P01", "Error 1213", "Error 1020", "SQLITE_BUSY", "database is locked"} {
		if strings.Contains(text, code) {
			return true
		}
	}
	return false
}

// If the new holder raises the token first, the old one is refused even before the new
// one has written. The second half shows that comparing the token only at the write does
// not achieve that.
func raisedBeforeTheRead(t *testing.T, d *database) {
	ctx := t.Context()
	must(t, d.Raise(ctx, d.DB, "a", 5))
	must(t, d.Raise(ctx, d.DB, "a", 6)) // the next holder has come, and has not written
	if err := d.sell(ctx, sql.LevelDefault, 5, func() {}); !errors.Is(err, fence.ErrStale) {
		t.Errorf("a write of 5 after 6 was raised: %v", err)
	}
	must(t, d.sell(ctx, sql.LevelDefault, 6, func() {}))

	// Compared at the write: both read 10, both are accepted, one is gone.
	_, err := d.ExecContext(ctx, "CREATE TABLE own (sku VARCHAR(40) PRIMARY KEY, n BIGINT NOT NULL, last_token BIGINT NOT NULL)")
	must(t, err)
	_, err = d.ExecContext(ctx, "INSERT INTO own VALUES ('a', 10, 0)")
	must(t, err)
	write := func(token lock.Token, n int) int64 {
		res, err := d.ExecContext(ctx, "UPDATE own SET n = "+d.at(1)+", last_token = "+d.at(2)+" WHERE sku = 'a' AND last_token <= "+d.at(3), n, token, token)
		must(t, err)
		rows, err := res.RowsAffected()
		must(t, err)
		return rows
	}
	var read int
	must(t, d.QueryRowContext(ctx, "SELECT n FROM own WHERE sku = 'a'").Scan(&read))
	if write(5, read-1) != 1 || write(6, read-1) != 1 {
		t.Error("a token that is compared at the write alone was refused: the documents are wrong")
	}
	var left int
	must(t, d.QueryRowContext(ctx, "SELECT n FROM own WHERE sku = 'a'").Scan(&left))
	if left != 9 {
		t.Errorf("two sold, and %d of 10 are left: the documents say 9", left)
	}
}
