package zookeeper

import (
	"context"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// nothingLeft waits until there is no node, no watch and no session but the
// admin's own.
func nothingLeft(t *testing.T, z *testserver.ZooKeeper) {
	t.Helper()
	c := admin(t, z)
	within(t, 20*time.Second, "no node is left", func() bool {
		names, _, err := c.Children(defaultPrefix)
		return err == nil && len(names) == 0
	})
	leader := z.Leader(t.Context())
	if leader == nil {
		t.Fatal("no leader")
	}
	within(t, 20*time.Second, "no session and no watch is left", func() bool {
		return figureOf(t, leader.Addr(), "zk_global_sessions") <= 1 && watchesOfAll(t, z) == 0
	})
}

func watchesOfAll(t testing.TB, z *testserver.ZooKeeper) (n int) {
	for _, addr := range z.Addrs() {
		n += figureOf(t, addr, "zk_watch_count")
	}
	return n
}

// Tokens grow over a release, an expiry, the removal of the parent and a restart
// of every member.
func TestTokensGrow(t *testing.T) {
	t.Parallel()
	z := testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{Own: true, Members: 3})
	c := admin(t, z)
	last := int64(0)
	take := func(after string) *expect.Claim {
		t.Helper()
		st := storeOn(t, z.Addrs(), options(z))
		c := claim(st, "n")
		if after == "a release" {
			c.TTL = 2 * shortTTL // this one expires
		}
		within(t, 20*time.Second, "a lock after "+after, func() bool { return c.Take(t.Context()) == nil })
		if c.Token <= last {
			t.Errorf("the token %d after %d, which was before %s", c.Token, last, after)
		}
		last = c.Token
		return c
	}
	expect.Free(t, take("the start"))
	stateOf(take("a release")).s.disconnect() // its time-out ends it
	expect.Free(t, take("an expiry"))
	within(t, waitLimit, "the parent is removed", func() bool {
		found, _, err := c.Exists("/interlock/n~")
		return err == nil && !found
	})
	expect.Free(t, take("the parent was removed"))
	must(t, z.Kill())
	must(t, z.Restart())
	expect.Free(t, take("a restart of every member"))
}

// Somebody removes empty parents all the time.
func TestParentsVanish(t *testing.T) {
	t.Parallel()
	z := testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{Own: true})
	c := admin(t, z)
	var lockers []lock.Locker
	for range 4 {
		lockers = append(lockers, lockerOn(t, z.Addrs(), options(z)))
	}
	// It goes on beyond that time until it has removed a parent, since a busy server is slow.
	lasts, began := expect.Lasts(t, "INTERLOCK_SOAK", 5*time.Second), time.Now()
	ctx, cancel := context.WithTimeout(t.Context(), lasts+time.Minute)
	defer cancel()
	var wg sync.WaitGroup
	removed := 0
	wg.Go(func() {
		tick := time.NewTicker(10 * time.Millisecond)
		defer tick.Stop()
		for ctx.Err() == nil {
			<-tick.C
			for n := range 3 {
				if c.Delete("/interlock/n"+strconv.Itoa(n)+"~", -1) == nil {
					removed++
				}
			}
			if removed > 0 && time.Since(began) > lasts {
				cancel()
			}
		}
	})
	var mu sync.Mutex
	last := make(map[string]lock.Token)
	rounds := 0
	for _, l := range lockers {
		for range 2 {
			wg.Go(func() {
				for i := 0; ctx.Err() == nil; i++ {
					name := "n" + strconv.Itoa(i%3)
					h, err := l.Acquire(ctx, name, lock.TTL(ttl), lock.WithToken())
					if err != nil {
						if ctx.Err() == nil {
							t.Errorf("Acquire of %s: %v", name, err)
						}
						return
					}
					mu.Lock()
					tok, _ := h.Token()
					if tok <= last[name] {
						t.Errorf("%s: the token %d after %d", name, tok, last[name])
					}
					last[name] = tok
					rounds++
					mu.Unlock()
					if err := h.Release(context.WithoutCancel(ctx)); err != nil {
						t.Errorf("Release of %s: %v", name, err)
					}
				}
			})
		}
	}
	wg.Wait()
	t.Logf("%d grants, %d parents removed", rounds, removed)
	if removed == 0 || rounds == 0 {
		t.Error("nothing was tried")
	}
}

// One release wakes one waiter, however many wait.
func TestHandOffWakesOne(t *testing.T) {
	t.Parallel()
	z := testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{Own: true})
	c := admin(t, z)
	const waiters = 200
	stores := []*store{storeOn(t, z.Addrs(), options(z)), storeOn(t, z.Addrs(), options(z))}
	long := func(st *store) *expect.Claim {
		c := waiting(st, "n")
		c.TTL = 30 * time.Second // so that what keeps a session does not count
		return c
	}
	held := long(stores[0])
	must(t, held.Take(t.Context()))
	var wg sync.WaitGroup
	got := make(chan bool, waiters)
	for i := range waiters {
		st := stores[i%2]
		c := long(st)
		// One at a time: in a burst each waiter also reads every node behind its own.
		if c.Take(t.Context()) == nil {
			t.Error("two hold the lock")
		}
		wg.Go(func() {
			err := <-takeInBackground(t.Context(), st, c)
			if err == nil {
				got <- true
				err = c.Free(context.WithoutCancel(t.Context()))
			}
			if err != nil {
				t.Error(err)
			}
		})
	}
	within(t, time.Minute, "all wait", func() bool {
		return len(childrenOf(t, c, "/interlock/n~")) == waiters+1 && watches(t, z) == waiters
	})
	before := figure(t, z, "zk_packets_received")
	must(t, held.Free(t.Context()))
	for range waiters {
		select {
		case <-got:
		case <-time.After(10 * time.Second):
			t.Fatal("waited 10 s for a hand-off")
		}
	}
	wg.Wait()
	// If each release woke all who wait, it would be more than a hundred. What else counts
	// are the looks ahead, which cost the more the longer the hand-offs take.
	if n := float64(figure(t, z, "zk_packets_received")-before) / waiters; n > 50 {
		t.Errorf("%.1f packets per hand-off with %d waiters", n, waiters)
	}
}

// Nothing stays behind, of locks that were taken, waited for and given up.
func TestNothingIsLeft(t *testing.T) {
	t.Parallel()
	z := testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{Own: true})
	l := lockerOn(t, z.Addrs(), options(z))
	var wg sync.WaitGroup
	for i := range 20 {
		wg.Go(func() {
			for j := range 20 {
				ctx, cancel := context.WithTimeout(t.Context(), time.Duration(1+j)*3*time.Millisecond)
				h, err := l.Acquire(ctx, "n"+strconv.Itoa(i%4), lock.TTL(ttl))
				cancel()
				if err != nil {
					continue
				}
				if err := h.Release(t.Context()); err != nil {
					t.Error(err)
				}
			}
		})
	}
	wg.Wait()
	must(t, l.Close())
	nothingLeft(t, z)
}
