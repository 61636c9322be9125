package redisconn

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/backoff"
	"github.com/interlock-go/lock/internal/base/ulid"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
)

// rawKey is a raw key at a server, in virtual time.
type rawKey struct {
	rtt, work time.Duration
	rest      time.Duration // the longest pause of a caller between two turns
	end       time.Time     // no caller asks after that

	value    atomic.Pointer[string]
	requests atomic.Int64
}

// ask is SET NX. It returns the holder's value, or "" if it has set the key.
func (k *rawKey) ask(value string) string {
	k.requests.Add(1)
	time.Sleep(k.rtt / 2)
	defer time.Sleep(k.rtt / 2)
	for !k.value.CompareAndSwap(nil, &value) {
		if holder := k.value.Load(); holder != nil {
			return *holder
		}
	}
	return ""
}

// hold works for about k.work, and deletes the key.
func (k *rawKey) hold() {
	time.Sleep(k.work/2 + backoff.Jitter(k.work) + k.rtt/2)
	k.value.Store(nil)
	time.Sleep(k.rtt / 2)
}

func (k *rawKey) isOver() bool { return time.Now().After(k.end) }

// take acquires the key, and reports false if its time is over first.
type take func() bool

// locker lets one caller ask at a time, as package lock does.
func (k *rawKey) locker() take {
	turn := make(chan struct{}, 1)
	var foreign ForeignTurns
	return func() bool {
		arrived := time.Now()
		turn <- struct{}{}
		defer func() { <-turn }()
		var p Poller
		c := &driver.Claim{Name: "name", Waited: time.Since(arrived)}
		value := ulid.New() + " 0 owner"
		for !k.isOver() {
			c.Sent = driver.Now()
			holder := k.ask(value)
			if holder == "" {
				return true
			}
			time.Sleep(max(p.Pause(c, holder, 0, 0), foreign.Yield(c, holder, 0)))
		}
		return false
	}
}

// redsync lets each caller poll, with that library's default delay.
func (k *rawKey) redsync() take {
	return func() bool {
		for value := ulid.New(); !k.isOver(); time.Sleep(50*time.Millisecond + backoff.Jitter(200*time.Millisecond)) {
			if k.ask(value) == "" {
				return true
			}
		}
		return false
	}
}

// turns runs callers of each side that keep the key busy, and returns how often each side had it.
func (k *rawKey) turns(callers int, sides ...take) []int64 {
	k.end = time.Now().Add(1500 * (k.work + 2*k.rtt))
	turns := make([]int64, len(sides))
	var all sync.WaitGroup
	for i, side := range sides {
		for range callers {
			all.Go(func() {
				for side() {
					atomic.AddInt64(&turns[i], 1)
					k.hold()
					time.Sleep(backoff.Jitter(k.rest))
				}
			})
		}
	}
	all.Wait()
	return turns
}

func TestPoller_GeneratedLoads_ServesAndShares(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	pick := func(ds ...time.Duration) time.Duration { return ds[random.IntN(len(ds))] }
	for range 16 {
		rtt := pick(200*time.Microsecond, time.Millisecond, 5*time.Millisecond)
		work := pick(5*time.Millisecond, 20*time.Millisecond, 100*time.Millisecond)
		rest := pick(1, 2*work)
		callers := 3 << random.IntN(3)
		t.Run(fmt.Sprintf("rtt=%v,work=%v,rest=%v,callers=%d", rtt, work, rest, callers), func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				k := &rawKey{rtt: rtt, work: work, rest: rest}
				ours := k.turns(callers, k.locker())[0]
				theirs := k.turns(callers, k.redsync())[0]
				mixed := k.turns(callers, k.locker(), k.redsync())
				t.Logf("alone %d and %d turns, together %d", ours, theirs, mixed)
				if ours < theirs*85/100 {
					t.Errorf("a Locker has %d turns, and redsync %d", ours, theirs)
				}
				if min(mixed[0], mixed[1]) < (mixed[0]+mixed[1])/10 {
					t.Errorf("side by side, a Locker has %d turns, and redsync %d", mixed[0], mixed[1])
				}
			})
		})
	}
}

// Late in a deploy, the last old processes must not cost the new ones their capacity.
func TestForeignTurns_FewForeignCallers_CrowdIsServed(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		const length, maxWait = 10 * time.Second, time.Second
		k := &rawKey{rtt: time.Millisecond, work: 2 * time.Millisecond, end: time.Now().Add(length + 10*maxWait)}
		var all sync.WaitGroup
		arrive := func(side take, every time.Duration, served func(waited time.Duration)) {
			for began := time.Now(); time.Since(began) < length; time.Sleep(backoff.Jitter(2 * every)) {
				all.Go(func() {
					arrived := time.Now()
					if side() {
						defer k.hold()
					}
					served(time.Since(arrived))
				})
			}
		}
		var late atomic.Int64
		all.Go(func() { arrive(k.redsync(), 100*time.Millisecond, func(time.Duration) {}) })
		arrive(k.locker(), 5*time.Millisecond, func(waited time.Duration) {
			if waited > maxWait {
				late.Add(1)
			}
		})
		all.Wait()
		if n := late.Load(); n > 0 {
			t.Errorf("%d callers waited for over %v", n, maxWait)
		}
	})
}

func TestPoller_StuckHolder_FewRequests(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		k := &rawKey{rtt: time.Millisecond, end: time.Now().Add(time.Minute)}
		k.value.Store(new(ulid.New() + " 0 owner"))
		if k.locker()() {
			t.Fatal("the waiter has the lock")
		}
		if perSecond := k.requests.Load() / 60; perSecond > 17 {
			t.Errorf("%d requests a second", perSecond)
		}
	})
}
