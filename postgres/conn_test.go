package postgres

import (
	"bytes"
	"context"
	"errors"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/postgres/internal/pgsession"
)

// A pooler that shares server connections is detected whatever other clients do, and the
// check leaves nothing on the shared connections.
func TestSharingPoolerIsAlwaysFound(t *testing.T) {
	t.Parallel()
	s := own(t)
	for what, settings := range map[string][]string{
		"two servers":             {"default_pool_size = 2"},
		"two servers, in turn":    {"default_pool_size = 2", "server_round_robin = 1"},
		"a reset each time":       {"default_pool_size = 2", "server_reset_query_always = 1"},
		"a new server each time":  {"default_pool_size = 2", "server_lifetime = 0"},
		"servers that end":        {"default_pool_size = 3", "server_lifetime = 1"},
		"others who reset":        {"default_pool_size = 3"},
		"a server for each of us": {"default_pool_size = 50", "min_pool_size = 20"},
	} {
		t.Run(what, func(t *testing.T) {
			pooler := testserver.NeedPgBouncer(t, s, "transaction", settings...)
			busy := "SELECT 1"
			if what == "others who reset" {
				busy = "DISCARD ALL"
			}
			ctx, enough := context.WithCancel(t.Context())
			var others sync.WaitGroup
			for range 6 {
				c := poolOf(t, pooler.URL()+"&default_query_exec_mode=simple_protocol")
				others.Go(func() {
					for ctx.Err() == nil {
						_, _ = c.Exec(ctx, busy)
					}
				})
			}
			found, tried := 0, 0
			for began := time.Now(); tried < 200 && time.Since(began) < time.Second; tried++ {
				l, err := lock.Open(t.Context(), pooler.URL())
				if err == nil {
					must(t, l.Close())
				}
				if errors.Is(err, lock.ErrUnsupported) && strings.Contains(err.Error(), "session mode") {
					found++
				} else if found == tried {
					t.Errorf("not found: %v", err)
				}
			}
			if found < tried {
				t.Errorf("found %d times of %d", found, tried)
			}
			enough()
			others.Wait()
			var timeout, idle string
			must(t, poolOf(t, pooler.URL()+"&default_query_exec_mode=simple_protocol").QueryRow(t.Context(),
				"SELECT current_setting('tcp_user_timeout'), current_setting('idle_session_timeout')").Scan(&timeout, &idle))
			if timeout != "0" || idle != "0" {
				t.Errorf("a server that others use has our settings: tcp_user_timeout=%s, idle_session_timeout=%s", timeout, idle)
			}
		})
	}
}

// A pooler in session mode that does not reset a session leaves the locks of a
// client that has gone.
func TestPoolerWithoutResetIsRefused(t *testing.T) {
	t.Parallel()
	pooler := testserver.NeedPgBouncer(t, own(t), "session", "server_reset_query =")
	l, err := lock.Open(t.Context(), pooler.URL())
	if err == nil {
		must(t, l.Close())
	}
	if !errors.Is(err, lock.ErrUnsupported) || !strings.Contains(err.Error(), "reset query") {
		t.Errorf("a pooler that resets nothing: %v", err)
	}
}

// A statement that reaches another session than the Locker's neither takes nor frees a
// lock there.
func TestStatementsElsewhereDoNothing(t *testing.T) {
	t.Parallel()
	s := databaseFor(t)
	admin := poolOf(t, s.URL())
	for what, ask := range map[string]func(s *session, h *claimState) error{
		"try": func(s *session, h *claimState) error { return h.takeAlone(t, s) },
		"try with a token": func(s *session, h *claimState) error {
			h.fenced = true
			return h.takeAlone(t, s)
		},
		"queue":             func(s *session, _ *claimState) error { return attemptOn(t, s, false).quickStep() },
		"queue quietly":     func(s *session, _ *claimState) error { return attemptOn(t, s, false).step(timeout{limit: slice}) },
		"queue for a token": func(s *session, _ *claimState) error { return attemptOn(t, s, true).quickStep() },
		"ping":              func(s *session, _ *claimState) error { return s.Ping(t.Context()) },
		"ping that the server does not know": func(s *session, _ *claimState) error {
			_, err := s.Rows(t.Context(), pgsession.Unguarded("il_ping", "SELECT 1"))
			must(t, err)
			_, err = s.Query(t.Context(), "DEALLOCATE il_ping")
			must(t, err)
			return s.Ping(t.Context())
		},
	} {
		st := storeOn(t, s.URL(), Options{})
		w, err := st.pool.enter(t.Context(), time.Minute)
		must(t, err)
		_, err = w.value(t.Context(), pgsession.Unguarded("test_other", "SELECT set_config('interlock.session', 'another', false)"))
		must(t, err)
		h := newClaimState(w, &driver.Claim{Name: "n", Queue: true, Lost: func(error) {}})
		if err := ask(w, h); !errors.Is(err, lock.ErrUnsupported) {
			t.Errorf("%s: %v, want ErrUnsupported", what, err)
		}
		if w.Err() == nil {
			t.Errorf("%s: the session goes on", what)
		}
		pids, err := locked(t.Context(), admin, "n")
		must(t, err)
		if len(pids) > 0 {
			t.Errorf("%s: the lock is taken", what)
		}
	}
}

// takeAlone has a statement take the hold's lock.
func (cs *claimState) takeAlone(t testing.TB, s *session) error {
	t.Helper()
	return s.changeLocks(t.Context(), []*driver.Claim{{Data: cs}})
}

// silent accepts connections, and never says a word.
func silent(t testing.TB) string {
	t.Helper()
	l, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
	must(t, err)
	t.Cleanup(func() { must(t, l.Close()) })
	return l.Addr().String()
}

// A server that accepts and stays silent leaves time for the others, however much
// there is.
func TestSilentServersBeforeTheRightOne_Long(t *testing.T) {
	t.Parallel()
	s := databaseFor(t)
	for what, c := range map[string]struct {
		servers []string
		options string
		within  time.Duration // 0: no end
	}{
		"no end":                {[]string{silent(t), s.Addr()}, "", 0},
		"an end":                {[]string{silent(t), s.Addr()}, "", 8 * time.Second},
		"two of three":          {[]string{silent(t), silent(t), s.Addr()}, "", 12 * time.Second},
		"its own time-out":      {[]string{silent(t), s.Addr()}, "&connect_timeout=60", 10 * time.Second},
		"tried without TLS too": {[]string{silent(t), s.Addr()}, "&sslmode=prefer", 10 * time.Second},
	} {
		t.Run(what, func(t *testing.T) {
			t.Parallel()
			ctx := t.Context()
			if c.within > 0 {
				var cancel context.CancelFunc
				ctx, cancel = context.WithTimeout(ctx, c.within)
				defer cancel()
			}
			url := "postgres://postgres@" + strings.Join(c.servers, ",") + "/postgres?"
			if !strings.Contains(c.options, "sslmode") {
				url += "sslmode=disable"
			}
			l, err := lock.Open(ctx, strings.Replace(url+c.options, "?&", "?", 1), lock.TTL(10*time.Second))
			must(t, err)
			h, err := l.Acquire(expect.Context(t), what)
			must(t, err)
			must(t, h.Release(t.Context()))
			must(t, l.Close())
		})
	}
}

// connect_timeout counts, also above our own bound.
func TestConnectTimeout_Long(t *testing.T) {
	t.Parallel()
	p, url := via(t, databaseFor(t))
	p.SetMode(faultproxy.HoldReplies)
	time.AfterFunc(requestTimeout+time.Second, func() { p.SetMode(faultproxy.Pass) })
	l, err := lock.Open(t.Context(), url+"&connect_timeout=60")
	must(t, err)
	must(t, l.Close())
}

func TestConnect_BeforeTheFirstPing_TimeoutIsTheTTL(t *testing.T) {
	t.Parallel()
	s := sessionOn(t, databaseFor(t).URL())
	if !s.caps.idleTimeout {
		t.Skip("the server has no idle_session_timeout")
	}
	if got := s.setting(t, idleTimeoutSetting); got != "1min" {
		t.Errorf("got %s, want 1min", got)
	}
}

// rewritingConn replaces a text in each request by a text of the same length.
type rewritingConn struct {
	net.Conn
	from, to string
}

func (c rewritingConn) Write(p []byte) (int, error) {
	return c.Conn.Write(bytes.ReplaceAll(p, []byte(c.from), []byte(c.to)))
}

func TestConnect_WeakerServerThanAtOpen_IsRefused(t *testing.T) {
	t.Parallel()
	url := databaseFor(t).URL()
	for what, weaker := range map[string]rewritingConn{
		"no fsync":        {from: "('fsync') = 'on'", to: "('fsync') = 'no'"},
		"no idle timeout": {from: idleTimeoutSetting, to: strings.Repeat("x", len(idleTimeoutSetting))},
	} {
		t.Run(what, func(t *testing.T) {
			var opened atomic.Bool
			l := lockerWith(t, url, func(c *pgxpool.Config) {
				c.ConnConfig.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
					conn, err := new(net.Dialer).DialContext(ctx, network, addr)
					if err != nil || !opened.Load() {
						return conn, err
					}
					return rewritingConn{conn, weaker.from, weaker.to}, nil
				}
			})
			if weaker.from == idleTimeoutSetting && l.Guarantees().Ends != lock.EndsClock {
				t.Skip("the server has no idle_session_timeout")
			}
			opened.Store(true)
			if _, err := l.Acquire(expect.Context(t), what); !errors.Is(err, lock.ErrUnsupported) {
				t.Errorf("got %v, want ErrUnsupported", err)
			}
		})
	}
}

// hiddenPIDConn changes the process ID that the server sends after a login, as Neon's proxy does.
type hiddenPIDConn struct{ net.Conn }

func (c hiddenPIDConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	const backendKeyData = "K\x00\x00\x00\x0c"
	if _, pid, found := bytes.Cut(p[:n], []byte(backendKeyData)); found && len(pid) > 0 {
		pid[0] ^= 0x40
	}
	return n, err
}

func TestOpen_DistantServerHidesItsPID_Works_Long(t *testing.T) {
	t.Parallel()
	s := own(t)
	proxy, err := faultproxy.New(s.Addr())
	must(t, err)
	t.Cleanup(proxy.Close)
	proxy.SetMode(faultproxy.Delay(100 * time.Millisecond))
	var logins atomic.Int32
	l := lockerWith(t, "postgres://postgres@"+proxy.Addr()+"/postgres?sslmode=disable", func(c *pgxpool.Config) {
		c.ConnConfig.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
			logins.Add(1)
			conn, err := new(net.Dialer).DialContext(ctx, network, addr)
			return hiddenPIDConn{conn}, err
		}
	})
	if _, err := l.Acquire(expect.Context(t), "n"); err != nil || logins.Load() != 10 {
		t.Errorf("got %v after %d logins, want a lock after 10", err, logins.Load())
	}
}
