package postgres

import (
	"context"
	"errors"
	"net"
	"slices"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/postgres/internal/pgerr"
)

// The time to detect a silent connection does not depend on the TTL.
func TestSilenceIsFoundSoonWhateverTheTTL(t *testing.T) {
	t.Parallel()
	s := databaseFor(t)
	admin, holder := poolOf(t, s.URL()), lockerOn(t, s.URL(), Options{})
	l, p, direct := rerouted(t, s, lock.TTL(time.Minute))
	h, err := holder.Acquire(expect.Context(t), "n")
	must(t, err)
	waiter := acquireInBackground(t, l, "n")
	waitsFor(t, admin, "n", 2)
	direct.Store(true)
	p.SetMode(faultproxy.Blackhole)
	must(t, h.Release(t.Context()))
	began := time.Now()
	won := next(t, "a waiter whose connections fell silent", waiter)
	took := time.Since(began)
	t.Logf("a free lock had nobody for %v", took)
	if took > 10*time.Second {
		t.Errorf("a free lock had nobody for %v, though a waiter could make a new connection", took)
	}
	must(t, won.Release(t.Context()))
}

// A pooler whose servers are all in use lets a new connection wait. A waiter takes a
// lock that is free meanwhile on the session that it has.
func TestWaiterBehindAFullPooler(t *testing.T) {
	t.Parallel()
	s := own(t)
	pooler := testserver.NeedPgBouncer(t, s, "session", "default_pool_size = 2")
	holder, l := lockerOn(t, pooler.URL(), Options{}), lockerOn(t, pooler.URL(), Options{})
	h, err := holder.Acquire(expect.Context(t), "n")
	must(t, err)
	mine, err := l.Acquire(expect.Context(t), "mine")
	must(t, err)
	waiter := acquireInBackground(t, l, "n")
	waitsFor(t, poolOf(t, s.URL()), "n", 2)
	must(t, h.Release(t.Context()))
	began := time.Now()
	won := next(t, "a waiter behind a full pooler", waiter)
	took := time.Since(began)
	t.Logf("a free lock had nobody for %v", took)
	if took > 3*time.Second {
		t.Errorf("a free lock had nobody for %v", took)
	}
	must(t, won.Release(t.Context()))
	must(t, mine.Release(t.Context()))
}

// Transactions that wait for each other's locks are told so by the server, as they are
// with pg_advisory_xact_lock.
func TestTransactionsInDeadlock(t *testing.T) {
	t.Parallel()
	admin := poolOf(t, databaseFor(t).URL())
	ctx, cancel := context.WithTimeout(t.Context(), 25*time.Second)
	defer cancel()
	var txs [2]pgx.Tx
	names := [2]string{"a", "b"}
	for i := range txs {
		var err error
		txs[i], err = admin.Begin(ctx)
		must(t, err)
		must(t, InTx(ctx, txs[i], "", names[i]))
	}
	ended := make(chan error, 2)
	for i, tx := range txs {
		go func() {
			err := InTx(ctx, tx, "", names[1-i])
			_ = tx.Rollback(context.WithoutCancel(ctx))
			ended <- err
		}()
	}
	began, found := time.Now(), 0
	for range txs {
		if err := <-ended; pgerr.HasCode(err, "40P01") {
			found++
		} else if err != nil {
			t.Errorf("a transaction in a deadlock, after %v: %v", time.Since(began), err)
		}
	}
	if found == 0 {
		t.Error("the server found no deadlock")
	}
}

// closing is a connection that tells when it is closed by us.
type closing struct {
	net.Conn
	closes func()
}

func (c closing) Close() error {
	c.closes()
	return c.Conn.Close()
}

// The server frees a session's locks when we close it, so their holders are told
// before.
func TestHoldersAreToldBeforeTheirSessionIsClosed(t *testing.T) {
	t.Parallel()
	config, err := pgxpool.ParseConfig(databaseFor(t).URL())
	must(t, err)
	var held, told atomic.Bool
	config.ConnConfig.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
		c, err := new(net.Dialer).DialContext(ctx, network, addr)
		return closing{c, func() {
			if held.Load() && !told.Load() {
				t.Error("the session is closed, and its holder trusts the lock still")
			}
		}}, err
	}
	pool, err := pgxpool.NewWithConfig(t.Context(), config)
	must(t, err)
	t.Cleanup(pool.Close)
	st, err := storeFromPool(t.Context(), pool, Options{})
	must(t, err)
	t.Cleanup(func() { must(t, st.Close()) })
	c := expect.NewClaim(st, "n")
	c.Lost = func(error) { told.Store(true) }
	must(t, c.Take(t.Context()))
	held.Store(true)
	c.Data.(*claimState).s.Stop(pgerr.ErrTimeout)
	_ = c.Free(t.Context())
}

// Not every server's system knows tcp_user_timeout. Without it keep-alives end a
// connection that was cut, and must not do so while its holder trusts the lock.
func TestKeepAlivesOutlastTheTTL(t *testing.T) {
	t.Parallel()
	st := storeOn(t, databaseFor(t).URL(), Options{})
	for _, ttl := range []time.Duration{4400 * time.Millisecond, time.Minute, 10 * time.Minute, maxTTL} {
		s, err := st.connect(t.Context(), ttl)
		must(t, err)
		var n [3]int
		for i, name := range []string{"tcp_keepalives_idle", "tcp_keepalives_interval", "tcp_keepalives_count"} {
			n[i], err = strconv.Atoi(s.setting(t, name))
			must(t, err)
		}
		if ends := time.Duration(n[0]+n[1]*n[2]) * time.Second; ends < ttl {
			t.Errorf("with a TTL of %v the server ends a silent connection after %v", ttl, ends)
		}
		s.Close()
	}
}

// A session with locks is not ended because an unimportant query gets no answer.
func TestQuestionEndsNoSession(t *testing.T) {
	t.Parallel()
	p, url := via(t, databaseFor(t))
	st := storeOn(t, url, Options{})
	c := expect.Take(t, st, "n")
	p.SetMode(faultproxy.HoldReplies)
	ctx, cancel := context.WithTimeout(t.Context(), slice)
	defer cancel()
	_, _ = c.Data.(*claimState).s.lookUp(ctx, []int64{1})
	time.Sleep(3 * time.Second)
	p.SetMode(faultproxy.Pass)
	must(t, c.Renew(t.Context()))
}

// A session may end while a claim that was given up still has something there: a request
// without an answer, or the first place in line.
func TestNothingIsLeftOfASessionThatEnded(t *testing.T) {
	t.Parallel()
	s := databaseFor(t)
	p, url := via(t, s)
	st := storeOn(t, url, Options{})
	expect.Take(t, st, "held")
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	first := expect.NewClaim(st, "held")
	first.Queue = true
	if err := first.Take(ctx); !errors.Is(err, expect.ErrHeld) {
		t.Fatal(err)
	}
	st.Wait(ctx, &first.Claim)
	seesHolder(t, poolOf(t, s.URL()), "held")
	p.SetMode(faultproxy.HoldReplies)
	asked := expect.NewClaim(st, "free")
	late, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	_ = asked.Take(late)
	_ = asked.Free(late)
	_ = first.Free(late)
	p.Cut()
	p.SetMode(faultproxy.Pass)
	within(t, 15*time.Second, "the request is forgotten", func() bool { return asked.Free(t.Context()) == nil })
	within(t, 15*time.Second, "the waiter's session makes room", func() bool {
		st.pool.mu.Lock()
		defer st.pool.mu.Unlock()
		return !slices.ContainsFunc(st.pool.sessions, func(s *session) bool { return s.role != roleShared })
	})
}

// Others may give their sessions any name.
func TestAnyApplicationName(t *testing.T) {
	t.Parallel()
	s := databaseFor(t)
	l, other := lockerOn(t, s.URL(), Options{}), lockerOn(t, s.URL()+"&application_name=f", Options{})
	mine, err := l.Acquire(expect.Context(t), "mine")
	must(t, err)
	theirs, err := other.Acquire(expect.Context(t), "theirs")
	must(t, err)
	if _, err := l.TryAcquire(t.Context(), "theirs"); !errors.Is(err, lock.ErrHeld) {
		t.Errorf("a lock of another application's: %v", err)
	}
	must(t, mine.Release(t.Context()))
	must(t, theirs.Release(t.Context()))
}

func TestStop_SeveralReaders_TellsEach(t *testing.T) {
	s := offlineSession(t)
	told := 0
	for range 3 {
		holderOn(s, driver.Any).lost = func(error) { told++ }
	}
	s.Stop(errBackendGone)
	if told != 3 {
		t.Errorf("%d of 3 readers were told of their loss", told)
	}
}

func TestClose_WaitersSessionHoldsALock_StaysOpen(t *testing.T) {
	t.Parallel()
	st := storeOn(t, databaseFor(t).URL(), Options{})
	s := expect.Take(t, st, "n").Data.(*claimState).s
	st.pool.mu.Lock()
	s.role = roleGranted
	st.pool.mu.Unlock()
	st.pool.close()
	if err := s.Err(); err != nil {
		t.Errorf("the lock was freed while its work may run: %v", err)
	}
}
