package zookeeper

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-zookeeper/zk"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// After an outage of the whole store for longer than the TTL, no lock has two holders,
// and no name stays blocked. When the servers are back they restart every session's
// timeout, so the old nodes still exist, and the first answers may be lost.
func TestWholeStoreAway(t *testing.T) {
	t.Parallel()
	z := testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{Own: true})
	p := proxyTo(t, z)
	const names, lockers = 3, 4
	var (
		inside [names]atomic.Int64
		grants [names]atomic.Int64
		wg     sync.WaitGroup
	)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	for range lockers {
		l := lockerOn(t, []string{p.Addr()}, options(z))
		for n := range names {
			wg.Go(func() {
				for ctx.Err() == nil {
					h, err := l.Acquire(ctx, fmt.Sprint("n", n), lock.TTL(shortTTL)) // no deadline: stop ends it
					if err != nil {
						if ctx.Err() == nil {
							t.Errorf("Acquire: %v", err)
						}
						return
					}
					if inside[n].Add(1) > 1 {
						t.Errorf("n%d has two holders", n)
					}
					grants[n].Add(1)
					select {
					case <-h.Context().Done():
					case <-time.After(30 * time.Millisecond): // the work
					}
					inside[n].Add(-1)
					_ = h.Release(context.WithoutCancel(ctx)) // it may be lost
				}
			})
		}
	}
	all := func(what string) {
		t.Helper()
		var before [names]int64
		for n := range names {
			before[n] = grants[n].Load()
		}
		within(t, waitLimit, "all names are granted "+what, func() bool {
			for n := range names {
				if grants[n].Load() < before[n]+lockers {
					return false
				}
			}
			return true
		})
	}
	for round := range 4 {
		all(fmt.Sprintf("before outage %d", round))
		must(t, z.Kill())
		time.Sleep(shortTTL + 3*z.Tick) // an outage is made of time that passes
		must(t, z.Restart())
		for range 30 {
			time.Sleep(time.Duration(5+10*round) * time.Millisecond) // into whatever is under way
			p.Cut()
		}
		all(fmt.Sprintf("after outage %d", round))
	}
	stop()
	wg.Wait()
	c := admin(t, z)
	for n := range names {
		within(t, waitLimit, "the queue is empty: no node stays in a session that lives", func() bool {
			return len(childrenOf(t, c, fmt.Sprintf("/interlock/n%d~", n))) == 0
		})
	}
}

// A node belongs to a claim only if it is of the claim's session, whatever its name.
func TestNodeOfAnotherSession(t *testing.T) {
	t.Parallel()
	z, o := sharedServer(t)
	c := admin(t, z)
	st := storeOn(t, z.Addrs(), o)
	claim := waiting(st, "n")
	_, err := c.CreateContainer(st.queue("n"), nil, zk.FlagContainer, zk.WorldACL(zk.PermAll))
	must(t, err)
	_, err = c.Create(st.queue("n")+"/"+nodeName(claim.ID, 1, 0), []byte("2000 dead"), zk.FlagEphemeral|zk.FlagSequence, zk.WorldACL(zk.PermAll))
	must(t, err)
	p, err := st.enter(t.Context(), &claim.Claim)
	must(t, err)
	p.inDoubt = true
	must(t, p.find(t.Context()))
	if p.node != "" {
		t.Errorf("it took %s of another session for its own", p.node)
	}
	p.leave()
}

// A waiter whose servers fall silent does not return ErrHeld, since it cannot know who
// has the lock.
func TestWaitInSilence_Long(t *testing.T) {
	t.Parallel()
	z := testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{Own: true})
	p := proxyTo(t, z)
	const long = 16 * time.Second
	l, other := lockerOn(t, []string{p.Addr()}, options(z)), lockerOn(t, z.Addrs(), options(z))
	held, err := other.Acquire(expect.Context(t), "n", lock.TTL(long))
	must(t, err)
	ctx, cancel := context.WithCancel(expect.Context(t))
	defer cancel()
	got := make(chan error, 1)
	go func() {
		_, err := l.Acquire(ctx, "n", lock.TTL(long))
		got <- err
	}()
	within(t, waitLimit, "one waits", func() bool { return watches(t, z) == 1 })
	p.SetMode(faultproxy.Blackhole)
	time.Sleep(12 * time.Second) // a silence is made of time that passes
	cancel()
	if err := <-got; errors.Is(err, lock.ErrHeld) || !errors.Is(err, lock.ErrUnavailable) {
		t.Errorf("after 12 s of silence: %v, want that the store is unavailable", err)
	}
	p.SetMode(faultproxy.Pass)
	must(t, held.Release(t.Context()))
}

// A waiter that was cut off is in the queue again as soon as the network is back.
func TestWaiterBackFromPartition_Long(t *testing.T) {
	t.Parallel()
	z := testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{Own: true})
	p := proxyTo(t, z)
	const long = 6 * time.Second
	l, other := lockerOn(t, []string{p.Addr()}, options(z)), lockerOn(t, z.Addrs(), options(z))
	held, err := other.Acquire(expect.Context(t), "n", lock.TTL(long))
	must(t, err)
	got := make(chan error, 1)
	go func() {
		h, err := l.Acquire(expect.Context(t), "n", lock.TTL(long))
		if err == nil {
			err = h.Release(t.Context())
		}
		got <- err
	}()
	c := admin(t, z)
	within(t, waitLimit, "one waits", func() bool { return len(childrenOf(t, c, "/interlock/n~")) == 2 })
	p.SetMode(faultproxy.Blackhole)
	within(t, 2*long, "the servers ended the session of who is cut off", func() bool { return len(childrenOf(t, c, "/interlock/n~")) == 1 })
	must(t, held.Release(t.Context()))
	p.SetMode(faultproxy.Pass)
	began := time.Now()
	select {
	case err := <-got:
		must(t, err)
	case <-time.After(2 * long):
		t.Fatalf("waited %v for the waiter to have the free lock", 2*long)
	}
	if took := time.Since(began); took > long/2 {
		t.Errorf("the waiter had the free lock %v after the network was back", took)
	}
}

// With a constant long round trip no lock is lost, and sessions can be created.
func TestFarAway_Long(t *testing.T) {
	t.Parallel()
	near := testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{Own: true})
	usual := testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{Own: true, Tick: 2 * time.Second})
	for _, c := range []struct {
		z              *testserver.ZooKeeper
		roundTrip, ttl time.Duration
	}{
		{near, 400 * time.Millisecond, 4 * time.Second}, {near, 800 * time.Millisecond, 6 * time.Second},
		{near, 980 * time.Millisecond, 7 * time.Second}, {usual, time.Second, 12 * time.Second},
	} {
		t.Run(c.roundTrip.String(), func(t *testing.T) {
			t.Parallel()
			p := proxyTo(t, c.z)
			p.SetMode(faultproxy.Delay(c.roundTrip / 2))
			l := lockerOn(t, []string{p.Addr()}, options(c.z))
			ctx, cancel := context.WithTimeout(t.Context(), 40*time.Second)
			defer cancel()
			h, err := l.Acquire(ctx, "far"+c.roundTrip.String(), lock.TTL(c.ttl))
			must(t, err)
			select {
			case <-h.Context().Done():
				t.Fatalf("lost without a fault: %v", h.Err())
			case <-time.After(2 * c.ttl): // the fault would show in less
			}
			must(t, h.Release(ctx))
		})
	}
}

// No lock is lost if the round trip becomes longer while it is held, as after a change of
// route.
func TestGoesFarAway_Long(t *testing.T) {
	t.Parallel()
	z := testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{Own: true})
	p := proxyTo(t, z)
	const long = 6 * time.Second
	l := lockerOn(t, []string{p.Addr()}, options(z))
	h, err := l.Acquire(expect.Context(t), "n", lock.TTL(long))
	must(t, err)
	p.SetMode(faultproxy.Delay(400 * time.Millisecond))
	select {
	case <-h.Context().Done():
		t.Fatalf("lost without a fault: %v", h.Err())
	case <-time.After(2 * long): // the fault would show in less
	}
	must(t, h.Release(t.Context()))
}

// A call whose ctx ends just before or after its request reaches the servers leaves no
// node for good, even if the name's node did not exist.
func TestCallsThatEndEarly(t *testing.T) {
	t.Parallel()
	z, o := sharedServer(t)
	c := admin(t, z)
	st := storeOn(t, z.Addrs(), o)
	must(t, taken(t, st, "warm").Free(t.Context()))
	var wg sync.WaitGroup
	var ended atomic.Int64
	for i := range 16 {
		wg.Go(func() {
			for j := range 40 {
				ctx, cancel := context.WithTimeout(t.Context(), time.Duration(j*j*3)*time.Microsecond)
				claim := waiting(st, fmt.Sprintf("n%d-%d", i, j))
				if claim.Take(ctx) != nil {
					ended.Add(1)
				}
				cancel()
				if err := claim.Free(t.Context()); err != nil {
					t.Error(err)
				}
			}
		})
	}
	wg.Wait()
	if ended.Load() < 20 {
		t.Errorf("only %d ended early: the test is wrong", ended.Load())
	}
	within(t, waitLimit, "no name's node is left", func() bool { return len(childrenOf(t, c, o.Prefix)) == 0 })
}

// A Locker has one session for a TTL, however often the servers restart, and
// whatever it does meanwhile.
func TestSessionsAfterRestarts_Long(t *testing.T) {
	t.Parallel()
	z := testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{Own: true})
	const long = 120 * time.Second // so that none ends by itself during the test
	l := lockerOn(t, z.Addrs(), options(z))
	for i := range 5 {
		h, err := l.Acquire(expect.Context(t), fmt.Sprint("before", i), lock.TTL(long))
		must(t, err)
		must(t, z.Kill())
		got := expect.InBackground(t, l, fmt.Sprint("meanwhile", i), lock.TTL(long))
		time.Sleep(time.Duration(i) * 300 * time.Millisecond) // an outage is made of time that passes
		must(t, z.Restart())
		kept := expect.Next(t, "a lock that was asked for in an outage", got)
		defer func() {
			for _, h := range []*lock.Handle{h, kept} {
				must(t, h.Release(context.WithoutCancel(t.Context())))
			}
		}()
	}
	within(t, waitLimit, "the Locker has one session, after 5 restarts", func() bool {
		return figure(t, z, "zk_global_sessions") <= 1
	})
}

// A waiter that gives up leaves no watch behind.
func TestWatchesOfWhoGaveUp(t *testing.T) {
	t.Parallel()
	z := testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{Own: true})
	holder, l := lockerOn(t, z.Addrs(), options(z)), lockerOn(t, z.Addrs(), options(z))
	warm, err := l.Acquire(expect.Context(t), "warm", lock.TTL(ttl))
	must(t, err)
	most := 0
	for i := range 20 {
		name := fmt.Sprint("n", i)
		h, err := holder.Acquire(expect.Context(t), name, lock.TTL(ttl))
		must(t, err)
		defer func() { must(t, h.Release(context.WithoutCancel(t.Context()))) }()
		ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
		got := make(chan error, 1)
		go func() {
			_, err := l.Acquire(ctx, name, lock.TTL(ttl))
			got <- err
		}()
		for waits := true; waits; {
			select {
			case err := <-got:
				if waits = false; err == nil {
					t.Fatal("two hold the lock")
				}
			default:
				most = max(most, watches(t, z))
			}
		}
		cancel()
	}
	if most == 0 {
		t.Error("nobody watched: the test is wrong")
	}
	within(t, waitLimit, "no watch is left of 20 waits that were given up", func() bool { return watches(t, z) == 0 })
	must(t, warm.Release(t.Context()))
}

// Other programs' nodes in a queue are not locks.
func TestForeignNodes(t *testing.T) {
	t.Parallel()
	z := testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{Own: true})
	c := admin(t, z)
	lockers := []lock.Locker{lockerOn(t, z.Addrs(), options(z)), lockerOn(t, z.Addrs(), options(z))}
	for foreign, flags := range map[string]int32{
		"foo-bar": 0, "foo": 0, "lock-0000000000": 0, "x~y": 0, "~": 0, "x~0000000000": 0, "x~-0000000001": 0, "x~2147483647": 0, "x~99999999999": 0,
		// Of another program that takes locks, and lives.
		"_c_7f-lock-0000000000": zk.FlagEphemeral, "y~0000000000": zk.FlagEphemeral, "a-b~0000000000": zk.FlagEphemeral,
	} {
		t.Run(foreign, func(t *testing.T) {
			l, other := lockers[0], lockers[1]
			name := "n" + strings.ReplaceAll(foreign, "~", "t")
			queue := "/interlock/" + name + "~"
			_, err := c.Create(queue, nil, 0, zk.WorldACL(zk.PermAll))
			must(t, err)
			_, err = c.Create(queue+"/"+foreign, nil, flags, zk.WorldACL(zk.PermAll))
			must(t, err)
			if flags == 0 {
				_, err = c.Create(queue+"/"+foreign+"/below", nil, 0, zk.WorldACL(zk.PermAll))
				must(t, err)
			}
			ctx, cancel := context.WithTimeout(t.Context(), waitLimit)
			defer cancel()
			h, err := l.TryAcquire(ctx, name, lock.TTL(ttl))
			must(t, err)
			if _, err := other.TryAcquire(ctx, name, lock.TTL(ttl)); err == nil {
				t.Fatal("two hold the lock")
			}
			got := make(chan error, 1)
			go func() {
				h, err := other.Acquire(ctx, name, lock.TTL(ttl))
				if err == nil {
					err = h.Release(ctx)
				}
				got <- err
			}()
			within(t, waitLimit, "one waits", func() bool { return len(childrenOf(t, c, "/interlock/"+name+"~")) == 3 })
			must(t, h.Release(ctx))
			must(t, <-got)
			h, err = l.Acquire(ctx, name, lock.TTL(ttl))
			must(t, err)
			must(t, h.Release(ctx))
		})
	}
}
