package postgres

import (
	"context"
	"errors"
	"fmt"
	"strings"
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
	"github.com/interlock-go/lock/postgres/internal/pgkeys"
)

// If a statement without an answer took a lock, the lock is freed as soon as the server
// answers again, though its claim was given up only once. The session's other locks stay.
func TestUnansweredTakeIsFreed(t *testing.T) {
	t.Parallel()
	s := databaseFor(t)
	p, url := via(t, s)
	admin, st := poolOf(t, s.URL()), storeOn(t, url, Options{})
	other := expect.Take(t, st, "other")
	for _, given := range []string{"up", "up for another", "nothing"} {
		var c *expect.Claim
		within(t, 20*time.Second, "a take that is sent, and has no answer", func() bool {
			p.SetMode(faultproxy.HoldReplies)
			ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
			defer cancel()
			c = expect.NewClaim(st, "n")
			if err := c.Take(ctx); !errors.Is(err, driver.ErrUnavailable) {
				t.Fatalf("a take without an answer: %v, state %d", err, c.State)
			}
			if c.State == driver.Gone { // the session was waiting for the answer to a ping
				p.SetMode(faultproxy.Pass)
			}
			return c.State == driver.Unknown
		})
		waitsFor(t, admin, "n", 1)
		switch given {
		case "up":
			if err := c.Free(t.Context()); !errors.Is(err, driver.ErrUnavailable) {
				t.Errorf("a free while nothing is known: %v", err)
			}
		case "up for another":
			ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
			if err := c.Take(ctx); !errors.Is(err, driver.ErrUnavailable) {
				t.Errorf("a second take, behind the one without an answer: %v", err)
			}
			cancel()
		}
		p.SetMode(faultproxy.Pass)
		if given != "up" {
			within(t, 10*time.Second, "the claim has the lock", func() bool { return c.Take(t.Context()) == nil })
			expect.Free(t, c)
		}
		waitsFor(t, admin, "n", 0)
		if err := c.Free(t.Context()); err != nil {
			t.Errorf("a free of what is gone: %v", err)
		}
	}
	expect.Free(t, other)
}

// A claim that only waits does not share the holder's lock.
func TestFreeOfAWaiterFreesNothingElse(t *testing.T) {
	t.Parallel()
	s := databaseFor(t)
	admin, st := poolOf(t, s.URL()), storeOn(t, s.URL(), Options{})
	holder := expect.Take(t, st, "n")
	w := expect.NewClaim(st, "n")
	w.Queue = true
	if err := w.Take(t.Context()); !errors.Is(err, expect.ErrHeld) {
		t.Fatalf("a lock that another has: %v", err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	waited := make(chan struct{})
	go func() { defer close(waited); st.Wait(ctx, &w.Claim) }()
	waitsFor(t, admin, "n", 2)
	cancel()
	<-waited
	if w.State != driver.Queued && w.State != driver.Held { // between two statements nothing is there
		t.Fatalf("after a wait that was cut short the state is %d, want %d", w.State, driver.Queued)
	}
	within(t, 15*time.Second, "the waiter is gone", func() bool { return w.Free(t.Context()) == nil })
	pids, err := locked(t.Context(), admin, "n")
	must(t, err)
	if len(pids) != 1 {
		t.Errorf("%d sessions have the lock or wait for it, want the holder's", len(pids))
	}
	must(t, holder.Renew(t.Context()))
	expect.Free(t, holder)
}

// A second free of a claim, whose first had no answer in time, does not free what
// another claim has taken on the same session meanwhile.
func TestSecondFreeFreesNothingElse(t *testing.T) {
	t.Parallel()
	s := databaseFor(t)
	p, url := via(t, s)
	admin, st := poolOf(t, s.URL()), storeOn(t, url, Options{})
	other, first, second := expect.Take(t, st, "other"), expect.Take(t, st, "n"), expect.NewClaim(st, "n")
	on := first.Data.(*claimState).s
	expect.Free(t, expect.Take(t, st, "prepared")) // no call is sent behind a statement that is not prepared
	must(t, on.Ping(t.Context()))
	p.SetMode(faultproxy.HoldReplies)
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	if err := first.Free(ctx); !errors.Is(err, driver.ErrUnavailable) {
		t.Errorf("a free without an answer: %v", err)
	}
	taken, freed := make(chan error, 1), make(chan error, 1)
	go func() { taken <- second.Take(t.Context()) }()
	within(t, 15*time.Second, "the Take waits for that answer", func() bool { return on.countBlocked() > 0 })
	go func() { freed <- first.Free(t.Context()) }()
	time.Sleep(50 * time.Millisecond) // nothing shows that the free waits behind it
	p.SetMode(faultproxy.Pass)
	must(t, <-taken)
	must(t, <-freed)
	pids, err := locked(t.Context(), admin, "n")
	must(t, err)
	if len(pids) != 1 {
		t.Errorf("%d sessions have the lock, want that of its holder", len(pids))
	}
	expect.Free(t, second)
	expect.Free(t, other)
}

// The server grants a waiter the lock by itself, for the full TTL.
func TestWaitGrants(t *testing.T) {
	t.Parallel()
	s := databaseFor(t)
	st, other := storeOn(t, s.URL(), Options{}), storeOn(t, s.URL(), Options{})
	holder, w := expect.Take(t, other, "n"), expect.NewClaim(st, "n")
	w.Queue, w.Fenced = true, true
	if err := w.Take(t.Context()); !errors.Is(err, expect.ErrHeld) {
		t.Fatalf("a lock that another has: %v", err)
	}
	time.AfterFunc(3*slice, func() { _ = holder.Free(context.WithoutCancel(t.Context())) })
	st.Wait(t.Context(), &w.Claim)
	if w.State != driver.Granted || w.Left != 0 || w.Token == 0 || driver.Now().Sub(w.From) > waiterTimeout {
		t.Errorf("after the wait: %+v", w.Answer)
	}
	must(t, w.Renew(t.Context()))
	expect.Free(t, w)
	if err := w.Renew(t.Context()); !errors.Is(err, driver.ErrTaken) {
		t.Errorf("renewal of a lock that was freed: %v", err)
	}
}

// Behind a pooler, the server process of a broken session may already serve another
// client, which must not be disturbed.
func TestBrokenSessionBehindAPooler(t *testing.T) {
	t.Parallel()
	s := own(t)
	pooler := testserver.NeedPgBouncer(t, s, "session")
	p, err := faultproxy.New(strings.TrimSuffix(strings.TrimPrefix(pooler.URL(), "postgres://postgres@"), "/postgres?sslmode=disable"))
	must(t, err)
	t.Cleanup(p.Close)
	st := storeOn(t, "postgres://postgres@"+p.Addr()+"/postgres?sslmode=disable", Options{})
	for range 5 {
		c := expect.NewClaim(st, "n")
		within(t, 10*time.Second, "a free lock is taken", func() bool { return c.Take(t.Context()) == nil })
		held := c.Data.(*claimState).s
		p.Cut()
		conn, err := pgx.Connect(t.Context(), pooler.URL())
		must(t, err)
		_, err = conn.Exec(t.Context(), "SELECT pg_advisory_lock($1)", pgkeys.Lock(defaultPrefix, "n")) // that one took, on the same process perhaps
		must(t, err)
		<-held.terminated
		if _, err := conn.Exec(t.Context(), "SELECT 1"); err != nil {
			t.Errorf("another client of the pooler: %v", err)
		}
		must(t, conn.Close(context.Background()))
		_ = c.Free(t.Context())
	}
}

// A holder whose connection breaks learns of its loss before a waiter gets the lock: the
// server grants the lock at once, but the waiter waits a moment.
func TestBrokenHolderLearnsFirst(t *testing.T) {
	t.Parallel()
	s := databaseFor(t)
	p, url := via(t, s)
	admin, l, other := poolOf(t, s.URL()), lockerOn(t, url, Options{}), lockerOn(t, s.URL(), Options{})
	var database, name = uint32(0), ""
	must(t, admin.QueryRow(t.Context(), "SELECT oid FROM pg_database WHERE datname = current_database()").Scan(&database))
	for i, first := 0, false; !first; i++ { // a name whose lock the server frees among the first
		name = fmt.Sprint("n", i)
		key := uint64(pgkeys.Lock(defaultPrefix, name))
		first = freedFirst(database, uint32(key>>32), uint32(key), 1)
	}
	for round := range 6 {
		h, err := l.Acquire(expect.Context(t), name)
		must(t, err)
		waiter := acquireInBackground(t, other, name)
		seesHolder(t, admin, name)
		broken := time.Now()
		if round%4 == 0 {
			p.Cut()
		} else {
			pids, err := locked(t.Context(), admin, name)
			must(t, err)
			_, err = admin.Exec(t.Context(), "SELECT pg_terminate_backend($1)", pids[0])
			must(t, err)
		}
		won := next(t, "the waiter", waiter)
		if took := time.Since(broken); took < lockDelay-10*time.Millisecond {
			t.Errorf("round %d: the waiter had the lock after %v: the holder has no time to learn of its loss", round, took)
		}
		if h.Err() == nil {
			t.Errorf("round %d: two have the lock", round)
		}
		must(t, won.Release(t.Context()))
	}
}

func seesHolder(t *testing.T, admin *pgxpool.Pool, name string) {
	t.Helper()
	within(t, 15*time.Second, "the server has the waiter wait, who has seen the holder by then", func() bool {
		var waits bool
		must(t, admin.QueryRow(t.Context(), "SELECT bool_or(NOT l.granted) IS TRUE FROM pg_locks l WHERE "+strings.ReplaceAll(isLock("$1"), "l.granted", "true"), pgkeys.Lock(defaultPrefix, name)).Scan(&waits))
		return waits
	})
}

// The server ends a session and frees its lock, and the holder learns of it only from its
// next ping. That must still be before a waiter gets the lock, however short the waiter's
// TTL.
func TestHolderLearnsWhatNobodyTells(t *testing.T) {
	t.Parallel()
	s := databaseFor(t)
	p, url := via(t, s)
	admin, l, other := poolOf(t, s.URL()), lockerOn(t, url, Options{}), lockerOn(t, s.URL(), Options{})
	for round := range 4 {
		h, err := l.Acquire(expect.Context(t), "n")
		must(t, err)
		waiter := acquireInBackground(t, other, "n", lock.TTL(time.Second))
		seesHolder(t, admin, "n")
		began := time.Now()
		p.Forget()
		won := next(t, "the waiter", waiter)
		if took := time.Since(began); h.Err() == nil || took < lockDelay-10*time.Millisecond {
			t.Errorf("round %d: the waiter had the lock after %v, and the holder's Err is %v", round, took, h.Err())
		}
		_ = won.Release(t.Context()) // a stall may outlast this TTL
	}
}

// A waiter that gets the lock, and does not renew it, has it for the whole TTL.
func TestWaitWithoutRenewal(t *testing.T) {
	t.Parallel()
	s := databaseFor(t)
	holder, l := lockerOn(t, s.URL(), Options{}), lockerOn(t, s.URL(), Options{})
	h, err := holder.Acquire(expect.Context(t), "n")
	must(t, err)
	waiter := acquireInBackground(t, l, "n", lock.TTL(20*time.Second), lock.NoRenew())
	waitsFor(t, poolOf(t, s.URL()), "n", 2)
	must(t, h.Release(t.Context()))
	won := next(t, "the waiter", waiter)
	time.Sleep(waiterTimeout + waiterTimeout/4)
	must(t, won.Err())
	must(t, won.Release(t.Context()))
}

// The server may grant a lock at the moment at which the wait for it times out. Then
// either the claim has the lock, or nothing of it is left.
func TestTimeOutRacesGrant(t *testing.T) {
	t.Parallel()
	s := databaseFor(t)
	admin, st, other := poolOf(t, s.URL()), storeOn(t, s.URL(), Options{}), storeOn(t, s.URL(), Options{})
	seat, err := st.pool.enter(t.Context(), time.Minute)
	must(t, err)
	late := 0
	for round := range 400 {
		holder := expect.Take(t, other, "n")
		st.noPLpgSQL.Store(round/40%2 == 0)
		a := attemptOn(t, seat, false)
		must(t, a.step(timeout{limit: slice}))
		freed := make(chan error, 1)
		time.AfterFunc(time.Duration(1700+round%40*20)*time.Microsecond, func() { freed <- holder.Free(t.Context()) })
		err := a.step(timeout{limit: 2 * time.Millisecond})
		if !pgerr.HasCode(err, "57014") { // the server can report a lock timeout as a cancel request
			must(t, err)
		}
		if a.answer != "" {
			late++
		}
		a.cleanUp(err)
		a.end()
		seat.Leave()
		must(t, <-freed)
		within(t, 15*time.Second, "nobody has the lock", func() bool {
			pids, err := locked(t.Context(), admin, "n")
			must(t, err)
			return len(pids) == 0
		})
	}
	t.Logf("%d of 400 had the lock", late)
}

// Statements use the session's memory. So the store allocates only a claimState, and a channel for
// each wait for readLoop. The rest is the engine's, much of it for the Done of a call's context.
func TestAllocations(t *testing.T) {
	l := lockerOn(t, databaseFor(t).URL(), Options{})
	ctx, cancel := context.WithCancel(expect.Context(t))
	defer cancel()
	got := testing.AllocsPerRun(500, func() {
		h, err := l.Acquire(ctx, "n")
		must(t, err)
		must(t, h.Release(ctx))
	})
	if got > 28 {
		t.Errorf("Acquire and Release allocate %.0f times", got)
	}
}

func TestAnswer_ServerEndedTheSession_IsNoGrant(t *testing.T) {
	s := offlineSession(t)
	cs := holderOn(s, 0)
	s.Stop(errBackendGone)
	c := &driver.Claim{Op: driver.Take}
	cs.answer(c, nil)
	if c.State == driver.Granted {
		t.Error("a lock that the server has freed is granted")
	}
}
