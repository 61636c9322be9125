package postgres

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func openURL(t testing.TB, url string, opts ...lock.SetupOption) lock.Locker {
	t.Helper()
	l, err := lock.Open(t.Context(), url, opts...)
	must(t, err)
	t.Cleanup(func() { _ = l.Close() })
	return l
}

// lockerWith returns a Locker on a pool whose configuration was changed. Its first lock has to connect.
func lockerWith(t testing.TB, url string, change func(*pgxpool.Config)) lock.Locker {
	t.Helper()
	config, err := pgxpool.ParseConfig(url)
	must(t, err)
	change(config)
	pool, err := pgxpool.NewWithConfig(t.Context(), config)
	must(t, err)
	t.Cleanup(pool.Close)
	st, err := NewBackend(t.Context(), pool, Options{})
	must(t, err)
	l, err := lock.New(st)
	must(t, err)
	t.Cleanup(func() { _ = l.Close() })
	return l
}

func execAll(t testing.TB, admin *pgxpool.Pool, statements ...string) {
	t.Helper()
	for _, statement := range statements {
		_, err := admin.Exec(t.Context(), statement)
		must(t, err)
	}
}

func TestReadOnlyServerGrantsNoLocks(t *testing.T) {
	t.Parallel()
	for _, scope := range []string{"SYSTEM", "DATABASE postgres", "ROLE app"} {
		t.Run(scope, func(t *testing.T) {
			old, current := own(t), own(t)
			admin := poolOf(t, old.URL())
			execAll(t, admin, "CREATE ROLE app LOGIN")
			execAll(t, poolOf(t, current.URL()), "CREATE ROLE app LOGIN")
			url := "postgres://app@" + old.Addr() + "," + current.Addr() + "/postgres?sslmode=disable&target_session_attrs=read-write"
			running := openURL(t, url)
			held, err := running.Acquire(expect.Context(t), "held")
			must(t, err)
			waiter := acquireInBackground(t, openURL(t, url), "held")
			seesHolder(t, admin, "held")

			execAll(t, admin, "ALTER "+scope+" SET default_transaction_read_only = on", "SELECT pg_reload_conf()")
			within(t, 20*time.Second, "new sessions are read-only", func() bool {
				conn, err := pgx.Connect(t.Context(), strings.Replace(old.URL(), "postgres@", "app@", 1))
				must(t, err)
				defer conn.Close(t.Context())
				var setting string
				must(t, conn.QueryRow(t.Context(), "SHOW transaction_read_only").Scan(&setting))
				return setting == "on"
			})
			started := openURL(t, url)
			_, err = started.Acquire(expect.Context(t), "n")
			must(t, err)
			within(t, 20*time.Second, "the running Locker asks the new server", func() bool {
				_, err := running.TryAcquire(t.Context(), "n")
				if err == nil {
					t.Fatal("two have the lock")
				}
				return errors.Is(err, lock.ErrHeld)
			})
			if !errors.Is(held.Err(), lock.ErrLost) {
				t.Errorf("a lock on the old server: %v", held.Err())
			}
			next(t, "the waiter", waiter)
			if _, err := started.TryAcquire(t.Context(), "held"); !errors.Is(err, lock.ErrHeld) {
				t.Errorf("beside a waiter that began on the old server: %v", err)
			}
		})
	}
}

// A pooler hands out sessions from before the change, which still call themselves writable.
func TestSwitchover_PooledSessionPredatesReadOnly(t *testing.T) {
	t.Parallel()
	old, current := own(t), own(t)
	admin := poolOf(t, old.URL())
	must(t, admin.Ping(t.Context()))
	var hosts []string
	for _, s := range []*testserver.Postgres{old, current} {
		u, err := driver.ParseURL(testserver.NeedPgBouncer(t, s, "session").URL())
		must(t, err)
		hosts = append(hosts, u.Hosts...)
	}
	url := "postgres://postgres@" + strings.Join(hosts, ",") + "/postgres?sslmode=disable&target_session_attrs=read-write"
	running := openURL(t, url)
	_, err := running.TryAcquire(t.Context(), "held")
	must(t, err)
	_, err = openURL(t, current.URL()).TryAcquire(t.Context(), "n")
	must(t, err)

	execAll(t, admin, "ALTER ROLE postgres SET default_transaction_read_only = off", "ALTER DATABASE postgres SET default_transaction_read_only = on")
	for _, l := range []lock.Locker{running, openURL(t, url)} { // the role may still write
		h, err := l.TryAcquire(t.Context(), "n")
		must(t, err)
		must(t, h.Release(t.Context()))
	}

	execAll(t, admin, "ALTER ROLE postgres RESET default_transaction_read_only")
	for _, l := range []lock.Locker{running, openURL(t, url)} {
		within(t, 20*time.Second, "the Locker asks the new server", func() bool {
			_, err := l.TryAcquire(t.Context(), "n")
			if err == nil {
				t.Fatal("two have the lock")
			}
			return errors.Is(err, lock.ErrHeld)
		})
	}
}

// Advisory locks need no write access, and with one server there is nowhere else to go.
func TestSingleReadOnlyServerKeepsLocks(t *testing.T) {
	t.Parallel()
	s := own(t)
	h, err := openURL(t, s.URL()).Acquire(expect.Context(t), "n")
	must(t, err)
	execAll(t, poolOf(t, s.URL()), "ALTER ROLE postgres SET default_transaction_read_only = on")
	waiter := acquireInBackground(t, openURL(t, s.URL()), "n")
	seesHolder(t, poolOf(t, s.URL()), "n")
	must(t, h.Release(t.Context()))
	must(t, next(t, "the waiter", waiter).Release(t.Context()))
}

func TestLockerFollowsAHostName(t *testing.T) {
	t.Parallel()
	old, current := own(t), own(t)
	var addr atomic.Value
	addr.Store(old.Addr())
	l := lockerWith(t, old.URL(), func(c *pgxpool.Config) {
		c.ConnConfig.Host = "db.test"
		c.ConnConfig.LookupFunc = func(context.Context, string) ([]string, error) { return []string{addr.Load().(string)}, nil }
	})
	held, err := l.Acquire(expect.Context(t), "held")
	must(t, err)
	addr.Store(current.Addr())
	within(t, 25*time.Second, "the lock on the old server is lost", func() bool { return held.Err() != nil })
	_, err = l.Acquire(expect.Context(t), "n")
	must(t, err)
	if _, err := openURL(t, current.URL()).TryAcquire(t.Context(), "n"); !errors.Is(err, lock.ErrHeld) {
		t.Errorf("a second client of the new server: %v", err)
	}
}

// A new session finds the switchover before the next probe does. Others can then get the old
// server's locks, so their holders are told at once.
func TestConnect_ReachesAnotherServer_EndsOlderSessions(t *testing.T) {
	t.Parallel()
	old, current := own(t), own(t)
	var primary atomic.Pointer[testserver.Postgres]
	primary.Store(old)
	l := lockerWith(t, old.URL(), func(c *pgxpool.Config) {
		c.ConnConfig.DialFunc = func(ctx context.Context, network, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, primary.Load().Addr())
		}
	})
	held, err := l.Acquire(expect.Context(t), "held")
	must(t, err)
	primary.Store(current)
	_, err = l.Acquire(expect.Context(t), "n", lock.TTL(time.Minute)) // another TTL needs another session
	must(t, err)
	if err := held.Confirm(expect.Context(t)); !errors.Is(err, lock.ErrLost) {
		t.Errorf("the lock on the old server: got %v, want ErrLost", err)
	}
}

func TestProbe_NameChanges(t *testing.T) {
	t.Parallel()
	for what, c := range map[string]struct {
		login string // at a second server, if not empty
		fails bool
		kept  bool
	}{
		"the nameserver fails":          {fails: true, kept: true},
		"another address of the server": {kept: true},
		"another server":                {login: "LOGIN"},
		"another server that is full":   {login: "LOGIN CONNECTION LIMIT 0"},
	} {
		t.Run(what, func(t *testing.T) {
			s := own(t)
			execAll(t, poolOf(t, s.URL()), "CREATE ROLE app LOGIN")
			proxy, _ := via(t, s)
			target := proxy.Addr()
			if c.login != "" {
				other := own(t)
				execAll(t, poolOf(t, other.URL()), "CREATE ROLE app "+c.login)
				target = other.Addr()
			}
			config, err := pgconn.ParseConfig("postgres://app@db.test/postgres?sslmode=disable")
			must(t, err)
			var changed atomic.Bool
			config.LookupFunc = func(context.Context, string) ([]string, error) {
				if !changed.Load() {
					return []string{s.Addr()}, nil
				} else if c.fails {
					return nil, errors.New("SERVFAIL")
				}
				return []string{target}, nil
			}
			st, err := newStore(t.Context(), Options{}, func(context.Context) (*pgconn.Config, error) { return config.Copy(), nil })
			must(t, err)
			l, err := lock.New(st)
			must(t, err)
			t.Cleanup(func() { _ = l.Close() })
			h, err := l.TryAcquire(t.Context(), "n")
			must(t, err)
			changed.Store(true)
			if st.probe(); (h.Err() == nil) != c.kept {
				t.Errorf("the lock: %v, want it kept: %v", h.Err(), c.kept)
			}
			if c.kept { // another TTL needs a new connection
				_, err = l.TryAcquire(t.Context(), "other", lock.TTL(time.Minute))
				must(t, err)
			}
			must(t, l.Close()) // which fails unless a server confirms the release
		})
	}
}

// With a dead first nameserver, each lookup takes longer than a TryAcquire may.
func TestSlowLookups_Long(t *testing.T) {
	t.Parallel()
	s := databaseFor(t)
	l := lockerWith(t, s.URL(), func(c *pgxpool.Config) {
		c.ConnConfig.Host = "db.test"
		c.ConnConfig.LookupFunc = func(ctx context.Context, _ string) ([]string, error) {
			select {
			case <-time.After(5100 * time.Millisecond):
				return []string{s.Addr()}, nil
			case <-ctx.Done():
				return nil, ctx.Err()
			}
		}
	})
	h, err := l.TryAcquire(t.Context(), "n")
	must(t, err)
	must(t, h.Release(t.Context()))
}

func TestHangingBeforeConnect_Long(t *testing.T) {
	t.Parallel()
	var hang atomic.Bool
	l := lockerWith(t, databaseFor(t).URL(), func(c *pgxpool.Config) {
		c.BeforeConnect = func(context.Context, *pgx.ConnConfig) error {
			if hang.Swap(false) {
				<-t.Context().Done()
			}
			return nil
		}
	})
	hang.Store(true)
	h, err := l.Acquire(expect.Context(t), "n", lock.MaxWait(30*time.Second))
	must(t, err)
	must(t, h.Release(t.Context()))
	must(t, l.Close())
}
