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

	"github.com/jackc/pgx/v5"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/fence"
	"github.com/interlock-go/lock/fence/pgxfence"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func (s sharedServer) run(t *testing.T, name string, test func(*testing.T, sharedServer)) {
	t.Run(name, func(t *testing.T) { test(t, s) })
}

func TestShared_Postgres(t *testing.T) {
	t.Parallel()
	s, p := sharedPostgres(t)
	sharedChecks(t, s, s.postgresAt)
	s.run(t, "successor without advisory locks", func(t *testing.T, s sharedServer) { takeOver(t, s, 0, 300*time.Millisecond) })
	s.run(t, "transactions outlast a wait", func(t *testing.T, s sharedServer) { takeOver(t, s, time.Hour, 2*time.Second) })
	s.run(t, "stopped in a statement", sharerStoppedInStatement)
	s.run(t, "tables change", func(t *testing.T, s sharedServer) {
		tablesChange(t, s, "Write")
		tablesChange(t, s, "WriteShared")
	})
	s.run(t, "savepoints", savepointsDoNotWaitForTurns)
	s.run(t, "two repositories", twoRepositoriesShareTransaction)
	s.postgresAt("repeatable read").run(t, "one holder's Writes", writesDoNotFailEachOther)
	s.native = true
	s.run(t, "pgx first use", firstUse)
	s.run(t, "pgx nested", nestedCalls)
	pooler, _, _ := strings.Cut(testserver.NeedPgBouncer(t, p, "transaction").URL(), "?")
	s.dsn = pooler + "?default_query_exec_mode=exec"
	s.run(t, "PgBouncer", successorIsNotStarved)
}

func TestShared_MariaDB(t *testing.T) {
	t.Parallel()
	sharedMySQLChecks(t, sharedMySQL(t, testserver.MariaDBOptions{}), "tx_isolation")
}

func TestShared_MySQL_Extra(t *testing.T) {
	t.Parallel()
	sharedMySQLChecks(t, sharedMySQL(t, testserver.MariaDBOptions{MySQL: true}), "transaction_isolation")
}

func TestShared_SQLite_SameAsWrite(t *testing.T) {
	d, ctx := sqlite("")(t)(t), expect.Context(t)
	calls := sharedServer{dialect: d.SQL, driver: d.driver, dsn: d.dsn}.open(t, 1, 0)
	must(t, calls["CheckShared"](ctx, "r", 5, writeNothing))
	must(t, calls["WriteShared"](ctx, "r", 6, func(tx openTx) error {
		wantNested(t, "Write", calls["Write"](ctx, "r", 6, writeNothing))
		return tx.recheck["Check"]()
	}))
	if err := calls["WriteShared"](ctx, "r", 5, writeNothing); !errors.Is(err, fence.ErrStale) {
		t.Errorf("5 after 6: %v", err)
	}
}

func sharedMySQLChecks(t *testing.T, s sharedServer, isolation string) {
	sharedChecks(t, s, s.mysqlAt(isolation))
	db, ctx := connect(t, s.driver, s.dsn+"&wait_timeout=100&net_read_timeout=20&net_write_timeout=70&innodb_lock_wait_timeout=40"), expect.Context(t)
	db.SetMaxOpenConns(1)
	const timeouts = "SELECT CONCAT_WS(' ', @@wait_timeout, @@net_read_timeout, @@net_write_timeout, @@innodb_lock_wait_timeout)"
	var inside, after string
	must(t, s.dialect.IdleTimeout(time.Minute).WriteShared(ctx, db, "'?\\\x00\xff", 1, func(*sql.Tx) error { return nil })) // its connection has other limits
	must(t, s.dialect.WriteShared(ctx, db, "'?\\\x00\xff", 1, func(tx *sql.Tx) error { return tx.QueryRowContext(ctx, timeouts).Scan(&inside) }))
	must(t, db.QueryRowContext(ctx, timeouts).Scan(&after))
	if inside != "30 20 30 30" || after != "100 20 70 40" {
		t.Errorf("the timeouts are %s in the transaction and %s after it", inside, after)
	}
	must(t, s.dialect.Write(ctx, db, "r", 1, func(tx *sql.Tx) error { return tx.QueryRowContext(ctx, timeouts).Scan(&inside) }))
	must(t, s.dialect.Raise(ctx, db, "r", 1))
	must(t, db.QueryRowContext(ctx, timeouts).Scan(&after))
	if inside != "30 20 30 40" || after != "100 20 70 40" {
		t.Errorf("the timeouts are %s in a Write and %s after it", inside, after)
	}
	impatient := connect(t, s.driver, s.dsn+"&innodb_lock_wait_timeout=2")
	must(t, s.dialect.IdleTimeout(time.Hour).Write(ctx, db, "r", 1, func(*sql.Tx) error {
		start := time.Now()
		err := s.dialect.IdleTimeout(time.Second).Raise(ctx, impatient, "r", 2)
		if waited := time.Since(start); err == nil || !strings.Contains(err.Error(), "Error 1205") || waited < 2*time.Second {
			t.Errorf("got %v after %v, want a lock wait timeout, and not before the connection's own", err, waited)
		}
		return nil
	}))
}

func sharedChecks(t *testing.T, s sharedServer, atLevel func(level string) sharedServer) {
	for _, level := range isolationLevels {
		at := atLevel(level)
		at.run(t, "first use at "+level, firstUse)
		at.run(t, "takeover at "+level, successorIsNotStarved)
	}
	atLevel("repeatable read").run(t, "old snapshot", checkIgnoresOldSnapshot)
	s.run(t, "paused holder", pausedSharers)
	s.run(t, "not raised", checkSharedNeedsRaise)
	s.run(t, "nested", nestedCalls)
	s.run(t, "nested behind a successor", nestedBehindSuccessor)
	s.run(t, "nested behind a Write", nestedBehindOwnWrite)
	s.run(t, "turns", waitingCallsHaveNoConnection)
	poolChecks(t, s)
	s.run(t, "not nested", othersQueue)
	s.run(t, "call after Check queues", callAfterCheckQueues)
}

// startWriters makes n calls, and returns once open of them are in their transactions at the same
// time. finish lets them commit.
func startWriters(t *testing.T, call fencedCall, token lock.Token, n, open int) (finish func() []error) {
	ctx := expect.Context(t)
	paused, resume := context.WithCancel(ctx)
	var inside atomic.Int64
	var wg sync.WaitGroup
	errs := make([]error, n)
	for i := range n {
		wg.Go(func() {
			count := sync.OnceFunc(func() { inside.Add(1) })
			defer count() // if it fails
			errs[i] = call(ctx, t.Name(), token, func(openTx) error {
				count()
				<-paused.Done()
				return nil
			})
		})
	}
	expect.Within(t, 30*time.Second, "overlapping transactions", func() bool { return inside.Load() >= int64(open) })
	return func() []error {
		resume()
		wg.Wait()
		return errs
	}
}

func firstUse(t *testing.T, s sharedServer) {
	for _, connections := range []int{16, 1} {
		s.run(t, fmt.Sprint("pool of ", connections), func(t *testing.T, s sharedServer) {
			write := s.open(t, connections, time.Hour)["WriteShared"]
			for token := range lock.Token(3) { // the first finds no row
				must(t, errors.Join(startWriters(t, write, token+1, 16, connections)()...))
			}
		})
	}
}

func successorIsNotStarved(t *testing.T, s sharedServer) {
	takeOver(t, s, time.Hour, 200*time.Millisecond)
}

// takeOver raises a token beside writers that never leave the row free: each stays until a later
// one has come in, or for the time given by longest.
func takeOver(t *testing.T, s sharedServer, successorIdle, longest time.Duration) {
	calls, successor, ctx := s.open(t, 3, time.Hour), s.open(t, 1, successorIdle), expect.Context(t)
	var entered atomic.Int64
	var raised atomic.Bool
	var wg sync.WaitGroup
	defer wg.Wait()
	for range 3 {
		wg.Go(func() {
			var err error
			for err == nil {
				err = calls["WriteShared"](ctx, t.Name(), 5, func(openTx) error {
					own, start := entered.Add(1), time.Now()
					for entered.Load() == own && time.Since(start) < longest {
						time.Sleep(5 * time.Millisecond)
					}
					if raised.Load() {
						return errors.New("a transaction was open after the successor's check")
					}
					return nil
				})
			}
			if !errors.Is(err, fence.ErrStale) {
				t.Errorf("the earlier holder got %v, want ErrStale", err)
			}
		})
	}
	expect.Within(t, 30*time.Second, "a stream of writers", func() bool { return entered.Load() > 10 })
	must(t, successor["Write"](ctx, t.Name(), 6, func(openTx) error { raised.Store(true); return nil }))
}

func pausedSharers(t *testing.T, s sharedServer) {
	finish := startWriters(t, s.open(t, 16, 2*time.Second)["WriteShared"], 5, 16, 16)
	ctx, cancel := context.WithTimeout(t.Context(), 25*time.Second) // less than the sum of their timeouts
	defer cancel()
	must(t, s.open(t, 1, time.Hour)["WriteShared"](ctx, t.Name(), 6, writeNothing))
	for _, err := range finish() {
		if err == nil {
			t.Error("a paused writer committed after the successor")
		}
	}
}

func sharerStoppedInStatement(t *testing.T, s sharedServer) {
	ctx, db := expect.Context(t), connect(t, s.driver, s.dsn)
	conn, err := pgx.Connect(ctx, s.dsn)
	must(t, err)
	defer conn.Close(ctx)
	next := make(chan error, 1)
	err = pgxfence.Fence{}.IdleTimeout(2*time.Second).WriteShared(ctx, conn, t.Name(), 5, func(tx pgx.Tx) error {
		return stops["pipeline"](ctx, tx, func() { next <- s.dialect.Raise(ctx, db, t.Name(), 6) })
	})
	if err == nil || len(next) == 0 {
		t.Fatalf("the stopped writer got %v, want the successor to end its connection", err)
	}
	must(t, <-next)
}

// A call assumes the table of the last one, and must notice when that is wrong.
func tablesChange(t *testing.T, s sharedServer, call string) {
	ctx, d := expect.Context(t), s.dialect.Table("moving")
	write := func() error { // on a new pool, since one that has failed stops assuming
		s.dialect = d
		return s.open(t, 1, time.Hour)[call](ctx, "r", 5, writeNothing)
	}
	defer exec(t, s.admin, "DROP SCHEMA postgres CASCADE; DROP TABLE moving")
	exec(t, s.admin, d.Schema()+"; GRANT ALL ON moving TO app; CREATE SCHEMA postgres; GRANT USAGE ON SCHEMA postgres TO app")
	must(t, write())
	exec(t, s.admin, "ALTER TABLE moving SET SCHEMA postgres") // outside the search_path of app
	must(t, write())
	exec(t, s.admin, "ALTER TABLE moving SET SCHEMA public")
	must(t, write())
	exec(t, s.admin, d.Table("postgres.moving").Schema()+"; GRANT ALL ON postgres.moving TO app; INSERT INTO postgres.moving VALUES ('r', 6)")
	if err := write(); !errors.Is(err, fence.ErrStale) {
		t.Errorf("5 beside a second table with 6: %v, want ErrStale", err)
	}
	d = d.Table("public.moving")
	must(t, write())
	must(t, write())
}

func checkSharedNeedsRaise(t *testing.T, s sharedServer) {
	calls, ctx := s.open(t, 2, 0), expect.Context(t)
	for _, token := range []lock.Token{5, 6} {
		if err := calls["CheckShared"](ctx, t.Name(), token, writeNothing); !errors.Is(err, lock.ErrInvalid) || !strings.Contains(err.Error(), "call Raise") {
			t.Errorf("token %d before Raise: %v", token, err)
		}
		must(t, calls["Write"](ctx, t.Name(), token, writeNothing))
		must(t, errors.Join(startWriters(t, calls["CheckShared"], token, 2, 2)()...))
	}
	if err := calls["CheckShared"](ctx, t.Name(), 5, writeNothing); !errors.Is(err, fence.ErrStale) {
		t.Errorf("5 after 6: %v", err)
	}
}
