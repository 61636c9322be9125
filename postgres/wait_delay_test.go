package postgres

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/postgres/internal/pgkeys"
	"github.com/interlock-go/lock/postgres/internal/pgsession"
)

func TestWaitedLockSurvivesAStall(t *testing.T) {
	t.Parallel()
	s := databaseFor(t)
	p, url := via(t, s)
	other := openURL(t, s.URL())
	h, err := other.Acquire(expect.Context(t), "n")
	must(t, err)
	waiter := acquireInBackground(t, openURL(t, url), "n")
	seesHolder(t, poolOf(t, s.URL()), "n")
	must(t, h.Release(t.Context()))
	won := next(t, "the waiter", waiter)
	p.SetMode(faultproxy.Blackhole)
	if _, err := other.Acquire(expect.Context(t), "n", lock.MaxWait(4*time.Second)); !errors.Is(err, lock.ErrHeld) {
		t.Errorf("a rival during the stall: %v", err)
	}
	must(t, won.Err())
	p.SetMode(faultproxy.Pass)
	p.Cut()
}

// The server ends the holder's session, and the holder learns of it only from its next ping.
func TestLockDelayCoversEveryName(t *testing.T) {
	t.Parallel()
	for kind, opts := range map[string][]lock.Option{"writers": nil, "readers": {lock.Shared()}} {
		t.Run(kind, func(t *testing.T) {
			s := databaseFor(t)
			p, url := via(t, s)
			holder, l := openURL(t, url), openURL(t, s.URL())
			var wg sync.WaitGroup
			var early atomic.Int32
			for i := range 50 {
				h, err := holder.Acquire(expect.Context(t), fmt.Sprint(i))
				must(t, err)
				got := acquireInBackground(t, l, fmt.Sprint(i), opts...)
				wg.Go(func() {
					if <-got != nil && h.Err() == nil {
						early.Add(1)
					}
				})
			}
			admin := poolOf(t, s.URL())
			within(t, 20*time.Second, "all connections are open", func() bool { return connections(t, admin, "interlock 30000") >= 10 })
			for range 4 { // ends just after a ping
				pings := p.Requests()
				within(t, 20*time.Second, "a ping", func() bool { return p.Requests() > pings })
			}
			p.Forget()
			if wg.Wait(); early.Load() > 0 {
				t.Errorf("%d of 50 locks had two holders", early.Load())
			}
		})
	}
}

// The connection is dropped between a ping and its answer.
func TestHolderLearnsThoughAnAnswerIsLost(t *testing.T) {
	t.Parallel()
	var drop atomic.Bool
	l := lockerWith(t, databaseFor(t).URL(), func(c *pgxpool.Config) {
		c.ConnConfig.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := new(net.Dialer).DialContext(ctx, network, addr)
			return &droppingConn{Conn: conn, drop: &drop}, err
		}
	})
	h, err := l.Acquire(expect.Context(t), "n", lock.TTL(time.Minute))
	must(t, err)
	drop.Store(true)
	within(t, 10*time.Second, "the holder learns of its loss", func() bool { return h.Err() != nil })
}

// droppingConn swallows one write when drop is set, and fails the next.
type droppingConn struct {
	net.Conn
	drop    *atomic.Bool
	dropped bool
}

func (c *droppingConn) Write(p []byte) (int, error) {
	if c.dropped {
		return 0, net.ErrClosed
	}
	if c.dropped = c.drop.Swap(false); c.dropped {
		return len(p), nil
	}
	return c.Conn.Write(p)
}

// Slow answers make the session send extra requests, whose answers belong to no statement.
func TestSlowAnswersStayInOrder(t *testing.T) {
	t.Parallel()
	s := databaseFor(t)
	p, url := via(t, s)
	l := openURL(t, url)
	held, err := l.Acquire(expect.Context(t), "held")
	must(t, err)
	p.SetMode(faultproxy.Delay(200 * time.Millisecond))
	for _, pause := range []time.Duration{0, 400 * time.Millisecond} {
		h, err := l.Acquire(expect.Context(t), "n")
		must(t, err)
		time.Sleep(pause)
		must(t, h.Release(t.Context()))
	}
	must(t, held.Release(t.Context()))
}

// The first in line leaves as the holder's session ends.
func TestLockDelayCoversTheSecondInLine(t *testing.T) {
	t.Parallel()
	s := databaseFor(t)
	p, url := via(t, s)
	admin, first := poolOf(t, s.URL()), openURL(t, url)
	h, err := openURL(t, url).Acquire(expect.Context(t), "n")
	must(t, err)
	go func() {
		_ = lock.Do(expect.Context(t), first, "n", func(context.Context, *lock.Handle) error { return nil })
	}()
	seesHolder(t, admin, "n")
	second := acquireInBackground(t, openURL(t, s.URL()), "n")
	waitsFor(t, admin, "n", 3)
	execAll(t, admin, `SELECT pg_terminate_backend(l.pid) FROM pg_locks l WHERE `+isLock(fmt.Sprintf("(%d)", pgkeys.Queue(pgkeys.Lock(defaultPrefix, "n")))))
	p.Forget()
	next(t, "the second in line", second)
	if h.Err() == nil {
		t.Error("two have the lock")
	}
}

func TestLockDelayCoversTransactions(t *testing.T) {
	t.Parallel()
	s := own(t, "log_statement=all")
	p, url := via(t, s)
	admin := poolOf(t, s.URL())
	h, err := openURL(t, url).Acquire(expect.Context(t), "n")
	must(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- pgx.BeginFunc(ctx, admin, func(tx pgx.Tx) error { return InTx(ctx, tx, "", "n") }) }()
	within(t, 20*time.Second, "two slices are over", func() bool { return countInLog(t, s, "RELEASE SAVEPOINT") >= 3 })
	p.Forget()
	if must(t, <-done); h.Err() == nil {
		t.Error("two have the lock")
	}
	if n := countInLog(t, s, "ERROR"); n > 0 {
		t.Errorf("%d errors in the server's log", n)
	}
}

// The first in line may have been stopped since it asked. Only a grant that follows at once gets the TTL unconfirmed.
func TestQuickStep_SessionTimeout(t *testing.T) {
	t.Parallel()
	st := storeOn(t, databaseFor(t).URL(), Options{})
	s, err := st.pool.enter(t.Context(), time.Minute)
	must(t, err)
	if !s.caps.idleTimeout {
		t.Skip("the server has no idle_session_timeout")
	}
	timeoutAfter := func(endedHolders ...int64) (confirmed bool, setting string) {
		a := attemptOn(t, s, false)
		a.seen.livenessKeys = endedHolders // for these the server sleeps for the lock delay
		must(t, a.quickStep())
		s.Write(pgsession.Unguarded("test_timeout", "SHOW "+idleTimeoutSetting))
		r, err := s.Exec(0)
		must(t, err)
		confirmed, setting = a.fullTTL, r.Rows[0]
		a.cleanUp(nil)
		a.end()
		s.Leave()
		return confirmed, setting
	}
	if confirmed, setting := timeoutAfter(1); confirmed || setting != "2s" {
		t.Errorf("a late grant: confirmed %v with a timeout of %s, want unconfirmed and 2s", confirmed, setting)
	}
	within(t, 20*time.Second, "a prompt grant has the TTL", func() bool {
		confirmed, setting := timeoutAfter()
		return confirmed && setting == "1min"
	})
}

// A shared session cannot sleep for the lock delay.
func TestBorrow_HoldersSessionEnded_LeavesTheLock(t *testing.T) {
	t.Parallel()
	s := sessionOn(t, databaseFor(t).URL())
	a := attemptOn(t, s, false)
	defer s.Leave()
	defer a.end()
	a.borrowed = true
	must(t, a.step(timeout{limit: slice})) // it becomes first in line
	a.seen.livenessKeys = []int64{1}       // a holder whose session ends after that lookup
	must(t, a.step(timeout{limit: slice}))
	if a.acquired() {
		t.Error("the lock was taken without the lock delay")
	}
}
