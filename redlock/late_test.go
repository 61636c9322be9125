package redlock

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// What an attempt got too late is given back in the background. The next attempt
// of the same Acquire has the lock by then, which must stay.
func TestCleanupSparesTheNextAttempt(t *testing.T) {
	t.Parallel()
	ss := start(t, 3, testserver.RedisOptions{})
	ps, via := proxies(t, ss.addrs())
	set := func(m faultproxy.Mode) func() error {
		return func() error {
			for _, p := range ps[:2] {
				p.SetMode(m)
			}
			return nil
		}
	}
	late := map[string]struct{ begin, end func() error }{
		"answers":  {set(faultproxy.HoldReplies), set(faultproxy.Pass)},
		"requests": {set(faultproxy.Delay(300 * time.Millisecond)), set(faultproxy.Pass)},
		"servers":  {func() error { return ss[:2].each((*testserver.Redis).Pause) }, func() error { return ss[:2].each((*testserver.Redis).Resume) }},
	}
	for what, fault := range late {
		t.Run(what, func(t *testing.T) {
			a := open1(t, impatientURL(via, "quarantine=off"), lock.TTL(6*time.Second))
			b := open1(t, urlOf(ss.addrs(), "quarantine=off"), lock.TTL(6*time.Second))
			h, err := a.Acquire(expect.Context(t), "warm") // so that there are connections
			must(t, err)
			must(t, h.Release(t.Context()))
			must(t, fault.begin())
			ended := time.AfterFunc(250*time.Millisecond, func() { _ = fault.end() }) // after node_timeout
			defer ended.Stop()
			h, err = a.Acquire(expect.Context(t), "n")
			must(t, err)
			for end := time.Now().Add(3 * time.Second); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
				second, err := b.TryAcquire(t.Context(), "n")
				if err == nil {
					t.Errorf("a second holder, while the first one's lock is %v", h.Err())
					must(t, second.Release(t.Context()))
					break
				}
			}
			must(t, h.Err())
			must(t, h.Release(t.Context()))
		})
	}
}

// Whatever is late, on whichever way to a server, there is one holder.
// It runs alone: its load would starve the other tests with short timeouts.
func TestOneHolderWhateverIsLate(t *testing.T) {
	ss := start(t, 3, testserver.RedisOptions{})
	ctx, cancel := context.WithTimeout(t.Context(), 15*time.Second)
	defer cancel()
	quick := open1(t, urlOf(ss.addrs(), "quarantine=off"), lock.TTL(3*time.Second))
	var all sync.WaitGroup
	var holds atomic.Int64
	for name := range 6 {
		name := fmt.Sprint("n", name)
		var holder atomic.Pointer[lock.Handle]
		hold := func(h *lock.Handle) {
			holds.Add(1)
			if other := holder.Swap(h); other != nil && other.Err() == nil && h.Err() == nil {
				t.Errorf("two holders of %s", name)
			}
			time.Sleep(rand.N(300 * time.Millisecond))
			_ = h.Release(context.WithoutCancel(ctx))
			time.Sleep(rand.N(300 * time.Millisecond)) // else the others only wait
		}
		for range 1 + rand.N(2) {
			ps, via := proxies(t, ss.addrs())
			l := open1(t, impatientURL(via, "quarantine=off"), lock.TTL(3*time.Second))
			all.Go(func() { // servers are late once in a while
				for ctx.Err() == nil {
					slow := faultproxy.Delay(110 * time.Millisecond) // 220 ms both ways: just too late
					if rand.N(2) == 0 {
						slow = faultproxy.HoldReplies
					}
					for i := range 1 + rand.N(3) {
						ps[i].SetMode(slow)
					}
					time.Sleep(150*time.Millisecond + rand.N(300*time.Millisecond))
					for _, p := range ps {
						p.SetMode(faultproxy.Pass)
					}
					time.Sleep(rand.N(400 * time.Millisecond))
				}
			})
			all.Go(func() {
				for ctx.Err() == nil {
					if h, err := l.Acquire(ctx, name); err == nil {
						hold(h)
					}
				}
			})
		}
		all.Go(func() {
			for ctx.Err() == nil {
				if h, err := quick.TryAcquire(ctx, name); err == nil {
					hold(h)
				}
				time.Sleep(10 * time.Millisecond)
			}
		})
	}
	all.Wait()
	t.Logf("%d holds", holds.Load())
	if holds.Load() < 10 {
		t.Errorf("%d holds in 15s", holds.Load())
	}
}

// A server that was stopped goes on with the requests that it has not read yet.
// For what nobody waits for any more it takes no lock.
func TestStoppedServersTakeNoLockForThoseWhoLeft_Long(t *testing.T) {
	t.Parallel()
	ss := start(t, 3, testserver.RedisOptions{})
	const ttl = 2 * time.Second
	a := open1(t, impatientURL(ss.addrs(), "quarantine=off"), lock.TTL(ttl))
	b := open1(t, urlOf(ss.addrs(), "quarantine=off"), lock.TTL(ttl))
	h, err := a.Acquire(expect.Context(t), "warm") // so that there are connections
	must(t, err)
	must(t, h.Release(t.Context()))
	must(t, ss.each((*testserver.Redis).Pause))
	for i := range 3 {
		if _, err := a.TryAcquire(t.Context(), "n", lock.TTL(30*time.Second)); !errors.Is(err, lock.ErrUnavailable) {
			t.Errorf("try %d, while all servers stand still: %v", i, err)
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	if _, err := a.Acquire(ctx, "n"); err == nil {
		t.Error("Acquire, while all servers stand still: no error")
	}
	must(t, a.Close()) // nobody cleans up
	time.Sleep(ttl + 500*time.Millisecond)
	must(t, ss.each((*testserver.Redis).Resume))
	within(t, 5*time.Second, "the servers answer", func() bool {
		h, err := b.TryAcquire(t.Context(), "other")
		if err == nil {
			err = h.Release(t.Context())
		}
		return err == nil
	})
	h, err = b.TryAcquire(t.Context(), "n")
	if err != nil {
		t.Fatalf("nobody has the lock: %v", err)
	}
	must(t, h.Release(t.Context()))
	within(t, 10*time.Second, "nothing is left, on the slowest server either", func() bool {
		left, err := residue(t.Context(), ss.addrs(), "n")
		must(t, err)
		return len(left) == 0
	})
}

// A waiter whose servers were late keeps its place in the queue.
func TestLateServersCostNoPlaceInTheQueue(t *testing.T) {
	t.Parallel()
	ss := start(t, 3, testserver.RedisOptions{})
	queued := func(n int) func() bool {
		return func() bool {
			for _, addr := range ss.addrs() {
				if admin(t, addr).ZCard(t.Context(), "interlock:{n}:queue").Val() != int64(n) {
					return false
				}
			}
			return true
		}
	}
	direct := urlOf(ss.addrs(), "quarantine=off")
	h, err := open1(t, direct).Acquire(expect.Context(t), "n")
	must(t, err)
	awaitEverywhere(t, ss)
	ps, via := proxies(t, ss.addrs())
	first := expect.InBackground(t, open1(t, impatientURL(via, "quarantine=off")), "n")
	within(t, 10*time.Second, "the first waiter is in all queues", queued(1))
	second := expect.InBackground(t, open1(t, direct), "n")
	within(t, 10*time.Second, "the second waiter is in all queues", queued(2))
	before := ps[0].Requests() + ps[1].Requests()
	for _, p := range ps[:2] {
		p.SetMode(faultproxy.HoldReplies)
		p.Cut() // when it hears from the servers again, it asks whether it missed something
	}
	time.Sleep(500 * time.Millisecond)
	for _, p := range ps {
		p.SetMode(faultproxy.Pass)
	}
	within(t, 10*time.Second, "the first waiter has asked again", func() bool { return ps[0].Requests()+ps[1].Requests() > before+4 })
	time.Sleep(500 * time.Millisecond) // what it has to clean up is cleaned up
	must(t, h.Release(t.Context()))
	select {
	case h := <-first:
		must(t, h.Release(t.Context()))
		must(t, expect.Next(t, "the second waiter", second).Release(t.Context()))
	case h := <-second:
		t.Error("the second waiter was first")
		must(t, h.Release(t.Context()))
		must(t, expect.Next(t, "the first waiter", first).Release(t.Context()))
	case <-time.After(15 * time.Second):
		t.Fatal("waited 15s for one of the waiters to have the lock")
	}
}
