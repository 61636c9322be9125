package postgres

import (
	"context"
	"flag"
	"fmt"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/postgres/internal/pgconnect"
	"github.com/interlock-go/lock/postgres/internal/pgkeys"
	"github.com/interlock-go/lock/postgres/internal/pgsession"
)

var must, within, acquireInBackground, next = expect.OK, expect.Within, expect.InBackground, expect.Next

func own(t testing.TB, settings ...string) *testserver.Postgres {
	return testserver.NeedPostgres(t, testserver.PostgresOptions{Own: true, Settings: settings})
}

// shared is the server for tests that do not need their own. Each test has its own
// database there, and so its own locks.
var shared struct {
	start     sync.Once
	server    *testserver.Postgres
	databases atomic.Int64
}

func TestMain(m *testing.M) {
	_ = flag.Set("test.parallel", "4") // they wait most of the time
	expect.LongTestsByName()
	code := m.Run()
	if shared.server != nil {
		_ = shared.server.Stop()
	}
	os.Exit(code)
}

type database struct {
	*testserver.Postgres
	url string
}

func (d database) URL() string { return d.url }

func databaseFor(t testing.TB) server {
	t.Helper()
	shared.start.Do(func() {
		shared.server, _ = testserver.StartPostgres(context.Background(), testserver.PostgresOptions{Own: true})
	})
	if shared.server == nil {
		return own(t) // which says why there is none
	}
	name := fmt.Sprintf("test%d", shared.databases.Add(1))
	_, err := poolOf(t, shared.server.URL()).Exec(t.Context(), "CREATE DATABASE "+name)
	must(t, err)
	return database{shared.server, strings.Replace(shared.server.URL(), "/postgres?", "/"+name+"?", 1)}
}

// server is one, or a database there.
type server interface {
	URL() string
	Addr() string
}

// poolOf is a client that is not under test.
func poolOf(t testing.TB, url string) *pgxpool.Pool {
	t.Helper()
	p, err := pgxpool.New(context.Background(), url)
	must(t, err)
	t.Cleanup(p.Close)
	return p
}

func storeOn(t testing.TB, url string, o Options) *store {
	t.Helper()
	st, err := storeFromPool(t.Context(), poolOf(t, url), o)
	must(t, err)
	t.Cleanup(func() { must(t, st.Close()) })
	return st
}

// withStore returns a Locker and its store.
func withStore(t testing.TB, url string, opts ...lock.SetupOption) (lock.Locker, *store) {
	t.Helper()
	st, err := storeFromPool(t.Context(), poolOf(t, url), Options{})
	must(t, err)
	l, err := lock.New(st, opts...)
	must(t, err)
	t.Cleanup(func() { _ = l.Close() })
	return l, st
}

// awaitWaiting waits until n claims of the store wait for locks.
func awaitWaiting(t testing.TB, st *store, n int) {
	t.Helper()
	within(t, 15*time.Second, fmt.Sprintf("%d claims wait", n), func() bool {
		st.waiters.mu.Lock()
		defer st.waiters.mu.Unlock()
		entries := 0
		for _, w := range st.waiters.active {
			entries += len(w.entries)
		}
		return entries == n
	})
}

func lockerOn(t testing.TB, url string, o Options, opts ...lock.SetupOption) lock.Locker {
	t.Helper()
	l, err := New(t.Context(), poolOf(t, url), o, opts...)
	must(t, err)
	t.Cleanup(func() { _ = l.Close() })
	return l
}

// locked lists the sessions that have a name's lock or wait for it, the holder
// first.
func locked(ctx context.Context, p *pgxpool.Pool, name string) (pids []int32, err error) {
	key := pgkeys.Lock(defaultPrefix, name)
	has := isLock("$1")
	waits := strings.ReplaceAll(has+" OR "+isLock("$2"), "l.granted", "true")
	rows, err := p.Query(ctx, "SELECT l.pid FROM pg_locks l WHERE "+waits+" GROUP BY l.pid ORDER BY bool_or("+has+") DESC", key, pgkeys.Queue(key))
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	for rows.Next() {
		var pid int32
		if err := rows.Scan(&pid); err != nil {
			return nil, err
		}
		pids = append(pids, pid)
	}
	return pids, rows.Err()
}

// isLock returns the condition for a granted advisory lock in pg_locks.
func isLock(number string) string {
	return "l.locktype = 'advisory' AND l.granted AND " + pgkeys.MatchSQL(number) + " AND l.database = " + pgconnect.ThisDatabase
}

// attemptOn returns an attempt for the lock "n" that is the session's sender.
func attemptOn(t testing.TB, s *session, fenced bool) *attempt {
	t.Helper()
	must(t, s.Enter(t.Context()))
	w := &waiter{st: s.st, request: request{key: pgkeys.Lock(defaultPrefix, "n"), ttl: s.TTL, fenced: fenced}}
	a := &attempt{waiter: w, s: s, seen: new(holderHistory)}
	a.begin()
	return a
}

func (s *session) countBlocked() int {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	return len(s.blocked)
}

// holderOn records that an offline session holds the lock "n", and returns the holder.
func holderOn(s *session, others int) *claimState {
	cs := newClaimState(s, &driver.Claim{Name: "n", Others: others, Lost: func(error) {}})
	cs.setPhase(claimHeld)
	return cs
}

// waiterFor returns a waiter that is not running, with n writers of the lock "n".
func waiterFor(s *session, n int) *waiter {
	c := driver.Claim{Name: "n", TTL: s.TTL, Lost: func(error) {}}
	w := &waiter{st: s.st, request: s.st.requestOf(&c), done: make(chan struct{})}
	for range n {
		w.entries = append(w.entries, &waitEntry{w: w, claim: c})
	}
	return w
}

// sessionOn returns the shared session of a new store.
func sessionOn(t testing.TB, url string) *session {
	t.Helper()
	s, err := storeOn(t, url, Options{}).pool.enter(expect.Context(t), time.Minute)
	must(t, err)
	return s
}

// value returns the first row of a statement, if there is one.
func (s *session) value(ctx context.Context, st *pgsession.Statement, params ...any) (string, error) {
	rows, err := s.Rows(ctx, st, params...)
	if len(rows) == 0 {
		return "", err
	}
	return rows[0], err
}

const idleTimeoutSetting = "idle_session_timeout"
