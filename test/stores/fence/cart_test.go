package sqltest

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/fence"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func TestCart_Postgres(t *testing.T) {
	t.Parallel()
	s, _ := sharedPostgres(t)
	s.carts = true
	cartChecks(t, s, s.postgresAt)
	for _, level := range isolationLevels[:2] {
		at := s.postgresAt(level)
		at.run(t, "keys and rows alternate at "+level, keysAndRowsAlternate)
		at.run(t, "advisory locks at "+level, advisoryLocksAreLimited)
		at.run(t, "among sharers at "+level, exclusiveAmongSharers)
		at.run(t, "silent cart at "+level, silentCartIsEnded)
	}
	t.Run("no idle timeout", func(t *testing.T) { pairs(t, s, s.postgresAt("repeatable read"), 0) })
	s.native = true
	t.Run("pgx pairs", func(t *testing.T) { pairs(t, s, s, time.Hour) })
	s.run(t, "pgx nested", nestedCalls)
	s.run(t, "two tables", cartChecksEveryTable)
}

func TestCart_MariaDB(t *testing.T) { cartOnMySQL(t, testserver.MariaDBOptions{}, "tx_isolation") }

func TestCart_MySQL_Extra(t *testing.T) {
	cartOnMySQL(t, testserver.MariaDBOptions{MySQL: true}, "transaction_isolation")
}

func cartOnMySQL(t *testing.T, o testserver.MariaDBOptions, isolation string) {
	t.Parallel()
	s := sharedMySQL(t, o)
	s.carts = true
	cartChecks(t, s, s.mysqlAt(isolation))
}

func TestCart_SQLite(t *testing.T) {
	d := sqlite("")(t)(t)
	staleTokenRaisesNone(t, sharedServer{dialect: d.SQL, driver: d.driver, dsn: d.dsn, admin: d.DB})
}

func cartChecks(t *testing.T, s sharedServer, atLevel func(level string) sharedServer) {
	s.run(t, "other resources", cartLocksOnlyItsResources) // first: a small table invites a scan
	s.run(t, "nested", nestedCalls)
	atLevel("repeatable read").run(t, "old snapshot", cartIgnoresOldSnapshot)
	for _, level := range isolationLevels {
		at := atLevel(level)
		t.Run("pairs at "+level, func(t *testing.T) { pairs(t, at, at, time.Hour) })
		at.run(t, "stale at "+level, staleTokenRaisesNone)
	}
}

func noWrite(*sql.Tx) error { return nil }

// newCart returns n new resources in byte order.
func newCart(n int) []string {
	names, prefix := make([]string, n), newItem().resource()
	for i := range names {
		names[i] = fmt.Sprintf("%s/%04d", prefix, i)
	}
	return names
}

func tokensFor(names []string, token lock.Token) map[string]lock.Token {
	tokens := make(map[string]lock.Token)
	for _, name := range names {
		tokens[name] = token
	}
	return tokens
}

func staleTokenRaisesNone(t *testing.T, s sharedServer) {
	db, ctx := connect(t, s.driver, s.dsn), expect.Context(t)
	sum := func() (n int) {
		must(t, s.admin.QueryRowContext(ctx, "SELECT COALESCE(SUM(token), 0) FROM interlock_fence").Scan(&n))
		return n
	}
	refuse := func(*sql.Tx) error { return errors.New("the function was called") }
	for _, c := range []struct{ size, stale int }{{1, 0}, {3, 0}, {3, 1}, {3, 2}, {20, 19}, {503, 501}} {
		names, before := newCart(c.size), sum()
		must(t, s.dialect.WriteAll(ctx, db, tokensFor(names, 5), noWrite))
		tokens := tokensFor(names, 6)
		tokens[names[c.stale]] = 4
		err := s.dialect.WriteAll(ctx, db, tokens, refuse)
		want := fence.StaleError{Resource: names[c.stale], Presented: 4, Highest: 5}
		if stale, ok := errors.AsType[*fence.StaleError](err); !ok || *stale != want {
			t.Errorf("%+v: got %v, want %v", c, err, &want)
		}
		if raised := sum() - before; raised != 5*c.size {
			t.Errorf("%+v: the tokens add up to %d, want 5 for each", c, raised)
		}
	}
	wantErrorIs(t, "an empty cart", s.dialect.WriteAll(ctx, db, nil, refuse), lock.ErrNoToken)
	wantErrorIs(t, "token 0", s.dialect.WriteAll(ctx, db, map[string]lock.Token{"a": 1, "b": 0}, refuse), lock.ErrNoToken)
	tooLong := []string{"a", strings.Repeat("b", fence.MaxResourceLen+1)}
	wantErrorIs(t, "a long name", s.dialect.WriteAll(ctx, db, tokensFor(tooLong, 1), refuse), lock.ErrInvalid)
}

func cartLocksOnlyItsResources(t *testing.T, s sharedServer) {
	db, d, ctx, names := connect(t, s.driver, s.dsn), s.dialect.IdleTimeout(time.Hour), expect.Context(t), newCart(10)
	must(t, d.WriteAll(ctx, db, tokensFor(names, 5), noWrite))
	most := tokensFor(names, 6)
	delete(most, names[4])
	must(t, d.WriteAll(ctx, db, most, func(*sql.Tx) error {
		return d.WriteAll(ctx, db, tokensFor([]string{names[4], names[6] + " new"}, 6), noWrite)
	}))
}

func cartIgnoresOldSnapshot(t *testing.T, s sharedServer) {
	db, ctx, names := connect(t, s.driver, s.dsn), expect.Context(t), newCart(2)
	must(t, s.dialect.WriteAll(ctx, db, tokensFor(names, 5), noWrite))
	tx := beginSnapshot(t, db)
	defer tx.Rollback()
	must(t, openTx{sql: tx}.exec(ctx, "SELECT count(*) FROM interlock_fence"))
	must(t, s.dialect.Raise(ctx, db, names[1], 6))
	err := s.dialect.CheckAll(ctx, tx, tokensFor(names, 5))
	if refused := errors.Is(err, fence.ErrStale) || err != nil && again(err); !refused {
		t.Errorf("got %v, want a stale token or a serialization failure", err)
	}
}

// A cart that waits for its first row must not have the key of its second resource, which the row's
// holder may need.
func keysAndRowsAlternate(t *testing.T, s sharedServer) {
	db, ctx, names := connect(t, s.driver, s.dsn), expect.Context(t), newCart(2)
	var wait func() error
	must(t, s.dialect.IdleTimeout(0).Write(ctx, s.admin, names[0], 5, func(*sql.Tx) error { // takes no key
		wait = startCalls(1, func(int) error { return s.dialect.WriteAll(ctx, db, tokensFor(names, 6), noWrite) })
		s.awaitWaiters(t, 1)
		return s.dialect.Raise(ctx, db, names[1], 5)
	}))
	must(t, wait())
}

func advisoryLocksAreLimited(t *testing.T, s sharedServer) {
	db, ctx := connect(t, s.driver, s.dsn), expect.Context(t)
	must(t, s.dialect.WriteAll(ctx, db, tokensFor(newCart(502), 5), func(tx *sql.Tx) error {
		must(t, s.dialect.Check(ctx, tx, newItem().resource(), 5))
		n, err := openTx{sql: tx}.number(ctx, "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid()")
		if want := 16*3 + 1; n != want {
			t.Errorf("the transaction has %d advisory locks, want %d", n, want)
		}
		return err
	}))
}

// Within a statement the server's idle timeout does not run, so only the successor can end the holder.
func silentCartIsEnded(t *testing.T, s sharedServer) {
	holder, successor, ctx := s.open(t, 1, 2*time.Second), s.open(t, 1, time.Hour), expect.Context(t)
	wait := func() error { return errors.New("the holder did not pass its check") }
	err := holder["Write"](ctx, t.Name(), 5, func(tx openTx) error {
		wait = startCalls(1, func(int) error { return successor["Write"](ctx, t.Name(), 6, writeNothing) })
		return tx.exec(ctx, "SELECT pg_sleep(20)")
	})
	must(t, wait())
	if err == nil {
		t.Error("the silent holder has committed")
	}
}

func cartChecksEveryTable(t *testing.T, s sharedServer) {
	exec(t, s.admin, "CREATE SCHEMA AUTHORIZATION app")
	db, ctx, names := connect(t, s.driver, s.dsn), expect.Context(t), newCart(2)
	second := s.dialect.Table("app.interlock_fence")
	must(t, second.Migrate(ctx, db))
	must(t, second.Raise(ctx, db, names[1], 6))
	wantErrorIs(t, "5 after 6", s.dialect.WriteAll(ctx, db, tokensFor(names, 5), noWrite), fence.ErrStale)
}

// inCart puts a resource between two new ones.
func inCart(resource string, token lock.Token) map[string]lock.Token {
	other := newItem().resource()
	return map[string]lock.Token{"\x00" + other: 1, resource: token, "\xff" + other: 9}
}

func writeInCart[DB, Tx any](writeAll func(context.Context, DB, map[string]lock.Token, func(Tx) error) error) writeFunc[DB, Tx] {
	return func(ctx context.Context, db DB, resource string, token lock.Token, write func(Tx) error) error {
		return writeAll(ctx, db, inCart(resource, token), write)
	}
}
