package redlock

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// A server that has two addresses, which came to light late, renews a lock once.
func TestOneServerRenewsOnce(t *testing.T) {
	t.Parallel()
	ss := start(t, 3, testserver.RedisOptions{})
	ps, via := proxies(t, []string{ss[0].Addr(), ss[0].Addr(), ss[1].Addr()})
	ps[0].SetMode(faultproxy.Refuse)
	a := open1(t, urlOf(via, "quarantine=off"), lock.TTL(3*time.Second))
	b := open1(t, urlOf(ss.addrs(), "quarantine=off"), lock.TTL(3*time.Second))
	ps[0].SetMode(faultproxy.Pass)
	h, err := a.Acquire(expect.Context(t), "warm") // so that it knows all
	must(t, err)
	must(t, h.Release(t.Context()))
	h, err = a.Acquire(expect.Context(t), "n")
	must(t, err)
	time.Sleep(500 * time.Millisecond)
	ps[2].SetMode(faultproxy.Refuse)
	ps[2].Cut()
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	second, err := b.Acquire(ctx, "n")
	must(t, err)
	if h.Err() == nil && second.Err() == nil {
		t.Error("two holders: one server renews the first one's lock, with two votes")
	}
	_ = h.Release(t.Context())
	must(t, second.Release(t.Context()))
}

// A key that is not Interlock's spoils its own name only.
func TestForeignKeySpoilsNoOtherLock(t *testing.T) {
	t.Parallel()
	ss := start(t, 3, testserver.RedisOptions{})
	for _, addr := range ss.addrs() {
		must(t, admin(t, addr).RPush(t.Context(), "interlock:{list}", "x").Err())
	}
	l := open1(t, urlOf(ss.addrs(), "quarantine=off"))
	if _, err := l.TryAcquire(t.Context(), "list"); !errors.Is(err, lock.ErrRefused) || !strings.Contains(err.Error(), "use another prefix") {
		t.Errorf("a key of another type: %v", err)
	}
	for i := range 5 {
		h, err := l.Acquire(expect.Context(t), "n")
		must(t, err)
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		if err := h.Release(ctx); err != nil {
			t.Fatalf("release %d of another lock: %v", i, err)
		}
		cancel()
	}
}

// Somebody left a lock on one server, and is gone. Who comes later need not give way to
// him.
func TestNobodyGivesWayToTheDead(t *testing.T) {
	t.Parallel()
	ss := start(t, 3, testserver.RedisOptions{})
	const ms = time.Millisecond
	var lockers []lock.Locker
	for k := range 2 {
		ps, via := proxies(t, ss.addrs())
		for i, p := range ps {
			if i != k { // each has a server next to it, which it reaches first
				p.SetMode(faultproxy.Delay(12 * ms))
			} else {
				p.SetMode(faultproxy.Delay(6 * ms))
			}
		}
		url := urlOf(via, "quarantine=off")
		l := open1(t, url)
		warm, err := l.Acquire(expect.Context(t), fmt.Sprint("warm", k))
		must(t, err)
		must(t, warm.Release(t.Context()))
		lockers = append(lockers, l)
	}
	together := func(name string, take func(l lock.Locker) (*lock.Handle, error)) (won int) {
		must(t, admin(t, ss[2].Addr()).Set(t.Context(), "interlock:{"+name+"}", "GONE 1-1 gone", time.Minute).Err())
		var all sync.WaitGroup
		got := make([]*lock.Handle, len(lockers))
		for k, l := range lockers {
			all.Go(func() { got[k], _ = take(l) })
		}
		all.Wait()
		for _, h := range got {
			if h != nil {
				won++
				must(t, h.Release(t.Context()))
			}
		}
		return won
	}
	nobody := 0
	for i := range 20 {
		if together(fmt.Sprint("job", i), func(l lock.Locker) (*lock.Handle, error) {
			return l.TryAcquire(t.Context(), fmt.Sprint("job", i))
		}) == 0 {
			nobody++
		}
	}
	if nobody > 0 {
		t.Errorf("TryAcquire: in %d of 20 rounds everybody was told that another has the lock", nobody)
	}
	// There are subscriptions from now on.
	h, err := lockers[0].Acquire(expect.Context(t), "w")
	must(t, err)
	for _, l := range lockers {
		ctx, cancel := context.WithTimeout(t.Context(), 500*ms)
		_, _ = l.Acquire(ctx, "w")
		cancel()
	}
	must(t, h.Release(t.Context()))
	var worst time.Duration
	for i := range 8 {
		name := fmt.Sprint("wait", i)
		began := time.Now()
		var once sync.Once
		together(name, func(l lock.Locker) (*lock.Handle, error) {
			ctx, cancel := context.WithTimeout(t.Context(), 6*time.Second)
			defer cancel()
			h, err := l.Acquire(ctx, name)
			once.Do(func() { worst = max(worst, time.Since(began)) })
			if err == nil {
				err = h.Release(t.Context())
			}
			return nil, err
		})
	}
	t.Logf("the first of two waiters had the lock after %v at the latest", worst)
	if worst > 2*time.Second {
		t.Errorf("two waiters stood beside a free lock for %v", worst)
	}
}

// A lock that a majority can have is not lost, though that is another majority than the
// one that gave it.
func TestLockMovesToTheServersThatAreWell_Long(t *testing.T) {
	t.Parallel()
	ss := start(t, 3, testserver.RedisOptions{})
	ps, via := proxies(t, ss.addrs())
	l := open1(t, urlOf(via, "quarantine=off"), lock.TTL(6*time.Second))
	ps[2].SetMode(faultproxy.Refuse)
	ps[2].Cut()
	h, err := l.Acquire(expect.Context(t), "n")
	must(t, err)
	ps[2].SetMode(faultproxy.Pass)
	ps[1].SetMode(faultproxy.Refuse)
	ps[1].Cut()
	time.Sleep(8 * time.Second)
	if err := h.Err(); err != nil {
		t.Errorf("two of three servers were well all the time: %v", err)
	}
	_ = h.Release(t.Context())
}

// Who waits keeps no server from the holder.
func TestWaitersLeaveTheHolderItsServers(t *testing.T) {
	t.Parallel()
	ss := start(t, 3, testserver.RedisOptions{})
	ps, via := proxies(t, ss.addrs())
	l := open1(t, urlOf(via, "quarantine=off"), lock.TTL(6*time.Second), lock.Owner("holder"))
	ps[2].SetMode(faultproxy.Refuse)
	ps[2].Cut()
	h, err := l.Acquire(expect.Context(t), "n")
	must(t, err)
	for range 3 {
		ps, via := proxies(t, ss.addrs())
		ps[2].SetMode(faultproxy.Delay(3 * time.Millisecond))
		w := open1(t, urlOf(via, "quarantine=off"), lock.Owner("waiter"))
		go func() {
			if h, err := w.Acquire(expect.Context(t), "n"); err == nil {
				_ = h.Release(context.WithoutCancel(t.Context()))
			}
		}()
	}
	first := admin(t, ss[0].Addr())
	within(t, 10*time.Second, "all three wait", func() bool { return first.ZCard(t.Context(), queueKey).Val() == 3 })
	c, taken := admin(t, ss[2].Addr()), 0
	for range 300 {
		if strings.HasSuffix(c.Get(t.Context(), "interlock:{n}").Val(), "waiter") {
			taken++
		}
		time.Sleep(10 * time.Millisecond)
	}
	t.Logf("waiters had the third server for %d %% of the time", taken/3)
	if taken > 100 {
		t.Errorf("waiters had the third server for %d %% of the time, though another has the lock", taken/3)
	}
	_ = h.Release(t.Context())
}

// The server carries out a late request for the lock after the one that frees it, and
// both answers are here at once.
func TestAnswersThatCrossLeaveNothing(t *testing.T) {
	s, h := offlineClaim(t, 1)
	number := h.begin(time.Minute, s.all)
	h.end()
	h.nodes[0].presence = maybePresent // an earlier request's place
	what, upTo := h.pendingRelease(0)
	h.recordAcquire(0, number, false, int64(1), 0, nil)
	if done := h.recordRelease(0, what, upTo, int64(0), time.Hour); done || !h.needsRelease(0) {
		t.Error("the lock stays at the server, and nobody frees it")
	}
}

// What a server that hangs is to free is forgotten once it has died by itself.
func TestHangingServerHasNothingPileUp(t *testing.T) {
	t.Parallel()
	ss := start(t, 3, testserver.RedisOptions{})
	s := openStore(t, urlOf(ss.addrs(), "quarantine=off")).(*store)
	must(t, ss[2].Pause())
	defer func() { must(t, ss[2].Resume()) }()
	locks := 0
	for end := time.Now().Add(2 * time.Second); time.Now().Before(end); locks++ {
		c := expect.NewClaim(s, fmt.Sprint("n", locks))
		c.TTL = 3 * time.Second
		must(t, c.Take(t.Context()))
		expect.Free(t, c)
	}
	w := s.nodes[2].sweeper
	within(t, 30*time.Second, fmt.Sprint(locks, " locks whose time is over are forgotten"), func() bool {
		w.mu.Lock()
		defer w.mu.Unlock()
		return len(w.pending) <= maxBatch
	})
}

// A Release that is cut short by its ctx says so, and not that the store is away.
func TestReleaseSaysWhoseTimeWasOver(t *testing.T) {
	t.Parallel()
	ss := start(t, 3, testserver.RedisOptions{})
	l := open1(t, urlOf(ss.addrs(), "quarantine=off"))
	h, err := l.Acquire(expect.Context(t), "n")
	must(t, err)
	must(t, ss.each((*testserver.Redis).Pause))
	defer func() { must(t, ss.each((*testserver.Redis).Resume)) }()
	ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
	defer cancel()
	if err := h.Release(ctx); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("Release: %v", err)
	}
}

// With one server down, a lock that was released is free on both others.
func TestReleasedIsFreeWithoutAMinority(t *testing.T) {
	t.Parallel()
	ss := start(t, 3, testserver.RedisOptions{})
	ps, via := proxies(t, ss.addrs())
	a, b := open1(t, urlOf(via, "quarantine=off")), open1(t, urlOf(ss.addrs(), "quarantine=off"))
	must(t, ss[2].Kill())
	ps[1].SetMode(faultproxy.Delay(30 * time.Millisecond))
	for i := range 10 {
		name := fmt.Sprint("n", i)
		h, err := a.Acquire(expect.Context(t), name)
		must(t, err)
		must(t, h.Release(t.Context()))
		if h, err = b.TryAcquire(t.Context(), name); err != nil {
			t.Fatalf("right after Release returned nil: %v", err)
		}
		must(t, h.Release(t.Context()))
	}
}

func TestRenew_MajorityIsSilent_SaysSo(t *testing.T) {
	t.Parallel()
	ps, via := proxies(t, start(t, 3, testserver.RedisOptions{}).addrs())
	c := expect.Take(t, openStore(t, urlOf(via, "quarantine=off")), "n")
	expect.Within(t, time.Minute, "all servers have the lock", func() bool { return members(c) == 3 })
	for _, p := range ps {
		p.SetMode(faultproxy.HoldReplies)
		defer p.SetMode(faultproxy.Pass)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	if err := c.Renew(ctx); !errors.Is(err, lock.ErrUnavailable) || !strings.HasSuffix(err.Error(), "2 are needed: no reply from 3") {
		t.Errorf("got %v", err)
	}
}
