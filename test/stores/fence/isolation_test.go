package sqltest

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/fence"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

var (
	isolationLevels = []string{"read committed", "repeatable read", "serializable"}
	callNames       = []string{"Write", "WriteShared", "Check", "CheckShared"}
	errSoldOut      = errors.New("sold out")
	lastItem        atomic.Int64
)

// item has a stock of one. A reservation is a new row, so only the fence makes two conflict.
type item int64

func newItem() item { return item(lastItem.Add(1)) }

func (i item) resource() string { return fmt.Sprint("item ", int64(i)) }

func (i item) reserve(ctx context.Context, tx openTx) error {
	reserved, err := tx.number(ctx, fmt.Sprint("SELECT count(*) FROM data WHERE n = ", int64(i)))
	if err != nil {
		return err
	}
	if reserved > 0 {
		return errSoldOut
	}
	return tx.exec(ctx, fmt.Sprintf("INSERT INTO data VALUES (%d)", i))
}

func (s sharedServer) postgresAt(level string) sharedServer {
	s.dsn += "&default_transaction_isolation=" + url.PathEscape(level)
	return s
}

func (s sharedServer) mysqlAt(variable string) func(level string) sharedServer {
	return func(level string) sharedServer {
		at := s
		at.dsn += "&" + variable + "='" + strings.ReplaceAll(level, " ", "-") + "'"
		return at
	}
}

func TestIsolation_Postgres(t *testing.T) {
	t.Parallel()
	s, p := sharedPostgres(t)
	t.Run("pairs", func(t *testing.T) { allPairs(t, s.postgresAt, time.Hour) })
	t.Run("pairs without an idle timeout", func(t *testing.T) { pairs(t, s, s.postgresAt("repeatable read"), 0) })
	for _, level := range isolationLevels[1:] {
		at := s.postgresAt(level)
		t.Run("no wait at "+level, func(t *testing.T) { sharerEndsBeforeCheck(t, s, at) })
		t.Run("savepoint at "+level, func(t *testing.T) { sharerInSavepoint(t, s, at) })
		t.Run("vacuum at "+level, func(t *testing.T) { vacuumAfterWait(t, s, at) })
		at.run(t, "no race at "+level, checksWithoutRace)
		at.run(t, "among sharers at "+level, exclusiveAmongSharers)
	}
	s.run(t, "view", func(t *testing.T, s sharedServer) {
		exec(t, s.admin, "CREATE VIEW tokens AS TABLE interlock_fence; GRANT ALL ON tokens TO app")
		s.dialect = s.dialect.Table("tokens")
		pairs(t, s, s.postgresAt("repeatable read"), time.Hour)
	})
	s.run(t, "pgx behind PgBouncer", func(t *testing.T, s sharedServer) {
		exec(t, s.admin, "ALTER DATABASE postgres SET default_transaction_isolation = 'repeatable read'")
		pooler, _, _ := strings.Cut(testserver.NeedPgBouncer(t, p, "transaction").URL(), "?")
		s.native, s.dsn = true, pooler+"?default_query_exec_mode=exec"
		pairs(t, s, s, time.Hour)
		s.dsn = pooler + "?default_query_exec_mode=simple_protocol"
		pairs(t, s, s, time.Hour)
	})
}

func TestIsolation_MariaDB(t *testing.T) {
	t.Parallel()
	s := sharedMySQL(t, testserver.MariaDBOptions{})
	for _, value := range []string{"OFF", "ON"} { // ON is the default since 11.6
		s.run(t, "innodb_snapshot_isolation="+value, func(t *testing.T, s sharedServer) {
			s.dsn += "&innodb_snapshot_isolation=" + value
			allPairs(t, s.mysqlAt("tx_isolation"), time.Hour)
		})
	}
}

func TestIsolation_MySQL_Extra(t *testing.T) {
	t.Parallel()
	allPairs(t, sharedMySQL(t, testserver.MariaDBOptions{MySQL: true}).mysqlAt("transaction_isolation"), time.Hour)
}

func allPairs(t *testing.T, at func(level string) sharedServer, idle time.Duration) {
	for _, first := range isolationLevels {
		for _, second := range isolationLevels {
			t.Run(second+" after "+first, func(t *testing.T) { pairs(t, at(first), at(second), idle) })
		}
	}
}

// pairs has each call wait for each other one, which reserves the last item. It must find the item
// sold out: at once, or on one retry if the user's own transaction or statement has failed.
func pairs(t *testing.T, earlier, later sharedServer, idle time.Duration) {
	holder, successor, ctx := earlier.open(t, 1, idle), later.open(t, 1, idle), expect.Context(t)
	var retried []string
	for _, first := range callNames {
		for _, second := range callNames {
			for _, token := range []lock.Token{5, 6} {
				if token == 5 && strings.HasSuffix(first, "Shared") && strings.HasSuffix(second, "Shared") {
					continue // these are not protected from each other
				}
				cell, item, result := fmt.Sprintf("%s(%d) after %s(5)", second, token, first), newItem(), make(chan error, 1)
				called := false
				reserve := func() error {
					if second == "CheckShared" && token == 6 {
						if err := successor["Write"](ctx, item.resource(), token, writeNothing); err != nil {
							return err
						}
					}
					return successor[second](ctx, item.resource(), token, func(tx openTx) error {
						called = true
						return item.reserve(ctx, tx)
					})
				}
				must(t, holder["Write"](ctx, item.resource(), 5, writeNothing))
				must(t, holder[first](ctx, item.resource(), 5, func(tx openTx) error {
					go func() { result <- reserve() }()
					later.awaitWaiters(t, 1)
					return item.reserve(ctx, tx)
				}))
				err := <-result
				if err != nil && again(err) && (called || strings.HasPrefix(second, "Check")) {
					retried = append(retried, cell)
					err = reserve()
				}
				if !errors.Is(err, errSoldOut) {
					t.Errorf("%s: got %v, want the item sold out", cell, err)
				}
			}
		}
	}
	t.Log("needed a retry:", strings.Join(retried, ", "))
}

// beginSnapshot returns a transaction that has its snapshot.
func beginSnapshot(t *testing.T, db *sql.DB) *sql.Tx {
	tx, err := db.BeginTx(expect.Context(t), nil)
	must(t, err)
	_, err = tx.ExecContext(t.Context(), "SELECT 1")
	must(t, err)
	return tx
}

// A plain read would return the token of the transaction's snapshot, which a later holder has raised.
func checkIgnoresOldSnapshot(t *testing.T, s sharedServer) {
	db, ctx := connect(t, s.driver, s.dsn), expect.Context(t)
	for _, shared := range []bool{false, true} {
		resource := newItem().resource()
		must(t, s.dialect.Raise(ctx, db, resource, 5))
		tx := beginSnapshot(t, db)
		must(t, openTx{sql: tx}.exec(ctx, "SELECT count(*) FROM interlock_fence"))
		must(t, s.dialect.Raise(ctx, db, resource, 6))
		var err error
		if shared {
			err = s.dialect.CheckShared(ctx, tx, resource, 5)
		} else {
			err = s.dialect.Check(ctx, tx, resource, 5)
		}
		mustRetry := err != nil && again(err)
		if !errors.Is(err, fence.ErrStale) && !mustRetry {
			t.Errorf("shared %t: got %v, want a stale token or a serialization failure", shared, err)
		}
		must(t, tx.Rollback())
	}
}

// Sharers can end between a snapshot and the lock, so that nobody waits for them.
func sharerEndsBeforeCheck(t *testing.T, earlier, later sharedServer) {
	holder, db := earlier.open(t, 2, time.Hour), connect(t, later.driver, later.dsn)
	for name, share := range map[string]func(call func(inside func(openTx) error) error) error{
		"alone": func(call func(func(openTx) error) error) error { return call(writeNothing) },
		"overlapping": func(call func(func(openTx) error) error) error {
			return call(func(openTx) error { return call(writeNothing) })
		},
		"followed by a rollback": func(call func(func(openTx) error) error) error {
			defer call(func(openTx) error { return errSoldOut })
			return call(writeNothing)
		},
	} {
		for _, others := range []int{0, 20} { // more resources than get advisory locks
			ctx, resource := expect.Context(t), newItem().resource()
			must(t, holder["Write"](ctx, resource, 5, writeNothing))
			tx := beginSnapshot(t, db)
			for range others {
				must(t, later.dialect.Check(ctx, tx, newItem().resource(), 6))
			}
			must(t, share(func(inside func(openTx) error) error { return holder["CheckShared"](ctx, resource, 5, inside) }))
			if err := later.dialect.Check(ctx, tx, resource, 6); err == nil || !again(err) || !strings.Contains(err.Error(), "retry") {
				t.Errorf("%s, after %d other resources: got %v, want an error that says to retry", name, others, err)
			}
			must(t, tx.Rollback())
		}
	}
}

// A savepoint locks the row with an ID of its own, which a snapshot does not list.
func sharerInSavepoint(t *testing.T, earlier, later sharedServer) {
	db, successor, ctx := connect(t, earlier.driver, earlier.dsn), later.open(t, 1, time.Hour), expect.Context(t)
	item, result := newItem(), make(chan error, 1)
	must(t, earlier.dialect.Raise(ctx, db, item.resource(), 5))
	sharer := openTx{sql: beginSnapshot(t, db)}
	must(t, sharer.exec(ctx, "SAVEPOINT s"))
	must(t, earlier.dialect.CheckShared(ctx, sharer.sql, item.resource(), 5))
	must(t, item.reserve(ctx, sharer))
	exec(t, earlier.admin, "INSERT INTO data VALUES (0)") // a later ID has ended
	go func() {
		result <- successor["Write"](ctx, item.resource(), 6, func(tx openTx) error { return item.reserve(ctx, tx) })
	}()
	later.awaitWaiters(t, 1)
	must(t, sharer.sql.Commit())
	if err := <-result; !errors.Is(err, errSoldOut) {
		t.Errorf("got %v, want the item sold out", err)
	}
}

// VACUUM clears the xmax of a row that several transactions have shared.
func vacuumAfterWait(t *testing.T, earlier, later sharedServer) {
	holder, ctx := earlier.open(t, 2, time.Hour), expect.Context(t)
	finish := startWriters(t, holder["WriteShared"], 5, 2, 2)
	tx, result := beginSnapshot(t, connect(t, later.driver, later.dsn)), make(chan error, 1)
	defer tx.Rollback()
	cleared := false
	vacuum := func([]any) {
		_, err := earlier.admin.ExecContext(ctx, "VACUUM FREEZE interlock_fence")
		row := earlier.admin.QueryRowContext(ctx, "SELECT xmax = 0 FROM interlock_fence WHERE resource = $1", []byte(t.Name()))
		wantErrorIs(t, "VACUUM", errors.Join(err, row.Scan(&cleared)), nil)
	}
	go func() { result <- later.dialect.CheckTx(ctx, hookedTx{tx, "xmax", vacuum}, t.Name(), 6) }()
	later.awaitWaiters(t, 1)
	must(t, errors.Join(finish()...))
	if err := <-result; err == nil || !again(err) || !cleared {
		t.Errorf("got %v, want a serialization failure; xmax was cleared: %v", err, cleared)
	}
}

// Neither earlier transactions nor those of other resources make a check fail.
func checksWithoutRace(t *testing.T, s sharedServer) {
	s.dialect = s.dialect.Table(fmt.Sprint("small", newItem()))
	exec(t, s.admin, s.dialect.Schema()+"; GRANT ALL ON ALL TABLES IN SCHEMA public TO app")
	calls, db, ctx := s.open(t, 1, time.Hour), connect(t, s.driver, s.dsn), expect.Context(t)
	for range 3 { // the first finds no rows
		a, b := beginSnapshot(t, db), beginSnapshot(t, db)
		exec(t, s.admin, "INSERT INTO data VALUES (0)")
		for range 2 {
			must(t, errors.Join(s.dialect.Check(ctx, a, "a", 5), s.dialect.Check(ctx, b, "b", 5)))
		}
		must(t, errors.Join(a.Commit(), b.Commit()))
		must(t, calls["WriteShared"](ctx, "a", 5, writeNothing))
		if err := calls["Write"](ctx, "b", 4, writeNothing); !errors.Is(err, fence.ErrStale) {
			t.Errorf("4 after 5: %v", err)
		}
		exec(t, s.admin, "ANALYZE") // so that the planner prefers to read the whole table
	}
}

// A holder's exclusive transactions get their turn, although its shared ones always overlap and
// use up the pool.
func exclusiveAmongSharers(t *testing.T, s sharedServer) {
	calls, ctx := s.open(t, 4, time.Hour), expect.Context(t)
	var commits atomic.Int64
	var stop atomic.Bool
	var wg sync.WaitGroup
	defer wg.Wait()
	defer stop.Store(true)
	for range 16 {
		wg.Go(func() {
			for !stop.Load() {
				if err := calls["WriteShared"](ctx, t.Name(), 5, func(tx openTx) error { return tx.exec(ctx, "INSERT INTO data SELECT 0 FROM pg_sleep(0.02)") }); err != nil {
					t.Errorf("a shared writer: %v", err)
					return
				}
				commits.Add(1)
			}
		})
	}
	for _, name := range []string{"Write", "Check", "Write", "Check"} {
		before := commits.Load()
		expect.Within(t, 30*time.Second, "a stream of writers", func() bool { return commits.Load() > before+10 })
		err := calls[name](ctx, t.Name(), 5, s.seesEveryRow(ctx))
		for retries := 0; name == "Check" && err != nil && again(err) && retries < 10; retries++ {
			err = calls[name](ctx, t.Name(), 5, s.seesEveryRow(ctx))
		}
		must(t, err)
	}
}

func (s sharedServer) seesEveryRow(ctx context.Context) func(openTx) error {
	return func(tx openTx) error {
		const count = "SELECT count(*) FROM data"
		var committed int
		if err := s.admin.QueryRowContext(ctx, count).Scan(&committed); err != nil {
			return err
		}
		seen, err := tx.number(ctx, count)
		if err == nil && seen != committed {
			return fmt.Errorf("the transaction sees %d of %d rows", seen, committed)
		}
		return err
	}
}
