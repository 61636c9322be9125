package zookeeper

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/go-zookeeper/zk"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/clock"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/zookeeper/internal/zkclient"
)

// A follower that is cut off still answers reads, even for a session that the others have
// ended. Only a transaction proves that a session is alive.
func TestTrustNeedsAQuorum(t *testing.T) {
	t.Parallel()
	z := testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{Own: true, Members: 3, Settings: []string{"syncLimit=100"}})
	leader := z.Leader(t.Context())
	follower := z.Members[0]
	if follower == leader {
		follower = z.Members[1]
	}
	st := storeOn(t, []string{follower.Addr()}, options(z))
	c := taken(t, st, "n")
	// In the lock's own session, reads would wait behind the transactions that keep it.
	s, err := st.connect(t.Context(), 2*shortTTL, zkclient.ProbeTimeout)
	must(t, err)
	defer st.end(s)
	for _, m := range z.Members {
		if m != follower {
			must(t, m.Pause())
		}
	}
	cut := driver.Now()
	reads := 0
	within(t, waitLimit, "the session ran out, though its reads are answered", func() bool {
		if _, err := s.Stat(t.Context(), st.o.Prefix); err == nil {
			reads++
		}
		if s.ConfirmedAt().Sub(cut) > 0 {
			t.Fatalf("after %d reads the session is trusted from %v after the cut", reads, s.ConfirmedAt().Sub(cut))
		}
		return s.age() > s.ttl-clock.Drift(s.ttl)-slack
	})
	if reads < 5 {
		t.Errorf("%d reads were answered: the follower is not as it should be in this test", reads)
	}
	if err := c.Renew(t.Context()); !errors.Is(err, driver.ErrSessionEnded) && !errors.Is(err, driver.ErrUnavailable) {
		t.Errorf("a renewal without a quorum: %v", err)
	}
	for _, m := range z.Members {
		must(t, m.Resume())
	}
}

func TestTrust_LateReplies_CountsFromSending(t *testing.T) {
	t.Parallel()
	z, o := sharedServer(t)
	p := proxyTo(t, z)
	st := storeOn(t, []string{p.Addr()}, o)
	expect.TrustCountsFromSending(t, claim(st, "n"), func(d time.Duration) { p.SetMode(faultproxy.Delay(d)) })
}

// Deleting a waiter's node lets nobody in early, and the waiter queues again.
func TestWaitersNodeDeleted(t *testing.T) {
	t.Parallel()
	z := testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{Own: true})
	admin := admin(t, z)
	st := storeOn(t, z.Addrs(), options(z))
	holder := taken(t, st, "n")
	queue := st.queue("n")
	one, two := waiting(st, "n"), waiting(st, "n")
	first := takeInBackground(t.Context(), st, one)
	within(t, waitLimit, "one waits", func() bool { return watches(t, z) == 1 })
	second := takeInBackground(t.Context(), st, two)
	within(t, waitLimit, "two wait", func() bool { return watches(t, z) == 2 })
	for _, name := range childrenOf(t, admin, queue) {
		if isOf(name, one.ID) {
			must(t, admin.Delete(queue+"/"+name, -1))
		}
	}
	// The second's watch has fired when it watches the holder, as the first does.
	within(t, waitLimit, "the second watches the holder's node", func() bool {
		text, err := testserver.Word(t.Context(), z.Addrs()[0], "wchp")
		must(t, err)
		return watches(t, z) == 1 && slices.Contains(splitLines(text), stateOf(holder).node)
	})
	select {
	case err := <-first:
		t.Errorf("whose node was deleted got %v, while another holds", err)
	case err := <-second:
		t.Fatalf("who waited behind it got %v, while another holds", err)
	default:
	}
	must(t, holder.Free(t.Context()))
	granted(t, second)
	select {
	case err := <-first:
		t.Errorf("whose node was deleted got %v, while the next holds", err)
	default:
	}
	must(t, two.Free(t.Context()))
	granted(t, first)
	must(t, one.Free(t.Context()))
}

// seatOf is a node's name with an ID made of one letter.
func seatOf(letter string) string { return strings.Repeat(letter, idLen) + "-1" }

// Sequence numbers show the order only up to the greatest. After that the servers give
// this number to many nodes, with negative ones in between.
func TestNumbersThatTellNothing(t *testing.T) {
	for _, c := range []struct {
		own            string
		before, unsure []string
	}{
		{"c~0000000007", []string{"a~0000000002", "b~0000000006"}, []string{"d~0000000007", "e~0000000008", "f~-2147483648", "g~2147483647"}},
		{"c~0000000000", nil, []string{"a~0000000000", "b~0000000001"}},
		{"c~2147483646", []string{"a~0000000000", "b~2147483645"}, []string{"d~2147483646", "e~2147483647", "f~-2147483648"}},
		{"c~2147483647", nil, []string{"a~2147483646", "b~2147483647", "d~-2147483648", "e~0000000001"}},
		{"c~-2147483648", nil, []string{"a~2147483647", "b~-2147483648", "d~-2147483647"}},
	} {
		c.own = seatOf(c.own[:1]) + c.own[1:]
		for _, names := range [][]string{c.before, c.unsure} {
			for i, name := range names {
				names[i] = seatOf(name[:1]) + name[1:]
			}
		}
		names := slices.Concat(c.before, []string{"foreign", "x~0000000000", "lock-0000000000", "x~99999999999", c.own}, c.unsure)
		before, unsure := splitBySequence(names, c.own)
		if !slices.Equal(before, c.before) || !slices.Equal(unsure, c.unsure) {
			t.Errorf("of %q, before %s is %q, and unsure %q; want %q and %q", names, c.own, before, unsure, c.before, c.unsure)
		}
	}
}

// Whatever the names say, the order is that of creation.
func TestOrderIsThatOfCreation(t *testing.T) {
	t.Parallel()
	z := testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{Own: true})
	c := admin(t, z)
	st := storeOn(t, z.Addrs(), options(z))
	for _, number := range []string{"0000000000", "0000000009", "2147483646", "2147483647", "-2147483000", "-000000007"} {
		t.Run(number, func(t *testing.T) {
			queue := st.queue(number)
			_, err := c.CreateContainer(queue, nil, zk.FlagContainer, zk.WorldACL(zk.PermAll))
			must(t, err)
			older := queue + "/" + seatOf("A") + "~" + number
			_, err = c.Create(older, []byte("2000 somebody"), zk.FlagEphemeral, zk.WorldACL(zk.PermAll))
			must(t, err)
			claim := waiting(st, number)
			got := takeInBackground(t.Context(), st, claim)
			within(t, waitLimit, "it waits for the older node", func() bool { return watches(t, z) == 1 })
			younger := queue + "/" + seatOf("B") + "~0000000000"
			_, err = c.Create(younger, []byte("2000 somebody"), zk.FlagEphemeral, zk.WorldACL(zk.PermAll))
			must(t, err)
			select {
			case err := <-got:
				t.Fatalf("before the older node went: %v", err)
			default:
			}
			must(t, c.Delete(older, -1))
			granted(t, got)
			must(t, claim.Free(t.Context()))
			must(t, c.Delete(younger, -1))
		})
	}
}

// A request whose answer was lost is found again, once it cannot come any more.
func TestLostAnswer(t *testing.T) {
	t.Parallel()
	z, o := sharedServer(t)
	c := admin(t, z)
	p := proxyTo(t, z)
	st := storeOn(t, []string{p.Addr()}, o)
	// The queue's node must be there, or the first answer lost is another's.
	queue := st.queue("n")
	_, err := c.Create(queue, nil, 0, zk.WorldACL(zk.PermAll)) // no container, which the server would remove
	must(t, err)

	for _, wait := range []bool{false, true} {
		claim := claim(st, "n")
		_, err := st.enter(t.Context(), &claim.Claim)
		must(t, err)
		claim.Queue = true // what a try looks at first would be lost, too
		p.SetMode(faultproxy.HoldReplies)
		got := make(chan error, 1)
		go func() { got <- claim.Take(t.Context()) }()
		within(t, waitLimit, "the node is there", func() bool { return len(childrenOf(t, c, queue)) == 1 })
		p.Cut() // the answer is lost, also if it is not there yet
		p.SetMode(faultproxy.Pass)
		if err := <-got; !errors.Is(err, driver.ErrUnavailable) || claim.State != driver.Unknown {
			t.Fatalf("without an answer: state %d, %v", claim.State, err)
		}
		claim.Queue = wait
		must(t, claim.Take(t.Context()))
		_, stat, err := c.Exists(stateOf(claim).node)
		must(t, err)
		if claim.Token != stat.Czxid {
			t.Errorf("Queue %v: the token is %d, the node's czxid %d", wait, claim.Token, stat.Czxid)
		}
		if names := childrenOf(t, c, queue); len(names) != 1 {
			t.Errorf("Queue %v: asked twice, there is %q", wait, names)
		}
		must(t, claim.Free(t.Context()))
	}
}

// After another transaction of the same session, an earlier request can no longer arrive.
func TestLookedForBehindATransaction(t *testing.T) {
	t.Parallel()
	z := testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{Own: true})
	st := storeOn(t, z.Addrs(), options(z))
	p, err := st.enter(t.Context(), &claim(st, "n").Claim)
	must(t, err)
	p.inDoubt = true
	last := func() string {
		text, err := testserver.Word(t.Context(), z.Addrs()[0], "srvr")
		must(t, err)
		_, text, _ = strings.Cut(text, "Zxid: ")
		return strings.Fields(text)[0]
	}
	before := last()
	must(t, p.find(t.Context()))
	if last() == before {
		t.Error("a node was looked for without a transaction before it")
	}
	p.leave()
}

// A session with a release that may not have arrived takes no new locks after a TTL, and
// ends with its last one.
func TestUnconfirmedReleaseRetiresTheSession(t *testing.T) {
	t.Parallel()
	z, o := sharedServer(t)
	c := admin(t, z)
	st := storeOn(t, z.Addrs(), o)
	stuck, other := taken(t, st, "stuck"), taken(t, st, "other")
	node := stateOf(stuck).node
	done, cancel := context.WithCancel(t.Context())
	cancel()
	if err := stuck.Free(done); !errors.Is(err, driver.ErrUnavailable) {
		t.Fatalf("a release that could not be sent: %v", err)
	}
	if sessionOf(t, st, ttl) != stateOf(other).s {
		t.Error("a caller that gave up has cost a new session")
	}
	stateOf(stuck).retirement.Reset(0)
	within(t, waitLimit, "the session is retired", func() bool { return sessionOf(t, st, ttl) != stateOf(other).s })
	third := taken(t, st, "third")
	if stateOf(third).s == stateOf(other).s {
		t.Error("a new lock is in the session whose release is not confirmed: the node could live for ever")
	}
	if found, _, err := c.Exists(node); err != nil || !found {
		t.Fatalf("the release reached the server: the test is wrong (%v)", err)
	}
	must(t, other.Free(t.Context()))
	stateOf(stuck).leave() // who frees it in the background gives up
	within(t, waitLimit, "the session ended with its last lock, and with it the node", func() bool {
		found, _, err := c.Exists(node)
		must(t, err)
		return !found
	})
	must(t, third.Free(t.Context()))
}

// TryAcquire of a held lock creates no node: otherwise another TryAcquire could take that
// node for a holder's.
func TestTryCreatesNothing(t *testing.T) {
	t.Parallel()
	z, o := sharedServer(t)
	c := admin(t, z)
	st := storeOn(t, z.Addrs(), o)
	held := taken(t, st, "n")
	_, before, err := c.Exists(st.queue("n"))
	must(t, err)
	for range 20 {
		try := claim(st, "n")
		if err := try.Take(t.Context()); !errors.Is(err, expect.ErrHeld) || try.State != driver.Held {
			t.Fatalf("a try: state %d, %v", try.State, err)
		}
		if try.Holder != held.Owner || try.Left != ttl {
			t.Errorf("held by %q for %v", try.Holder, try.Left)
		}
	}
	_, after, err := c.Exists(st.queue("n"))
	must(t, err)
	if after.Cversion != before.Cversion {
		t.Errorf("the tries made %d changes to the queue", after.Cversion-before.Cversion)
	}
	must(t, held.Free(t.Context()))
}

// The leader learns of live sessions only from time to time, so an answer proves nothing
// about the last two ticks.
func TestAnswerProvesWhatWasTwoTicksBefore(t *testing.T) {
	t.Parallel()
	z, o := sharedServer(t)
	c := taken(t, storeOn(t, z.Addrs(), o), "n")
	s := c.Data.(*claimState).s
	first := s.ConfirmedAt()
	for range 5 {
		time.Sleep(z.Tick) // the session's proof grows older
		must(t, s.barrier(t.Context()))
		if age := s.age(); age < 2*z.Tick && s.ConfirmedAt().Sub(first) > 0 {
			t.Errorf("the session is trusted since %v ago, want two ticks of %v at the least", age, z.Tick)
		}
	}
	must(t, c.Free(t.Context()))
}

// With MinHold too, work under a broken lock keeps others out until its Release.
func TestBrokenLockKeepsOthersOutUntilItsRelease(t *testing.T) {
	t.Parallel()
	z := testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{})
	l := lockerOn(t, z.Addrs(), options(z))
	h, err := l.Acquire(expect.Context(t), t.Name(), lock.TTL(ttl), lock.MinHold(ttl))
	must(t, err)
	held, err := lock.Inspect(t.Context(), l, t.Name())
	must(t, err)
	must(t, lock.Break(t.Context(), l, held[0]))
	if err := h.Confirm(t.Context()); !errors.Is(err, lock.ErrLost) || h.Context().Err() == nil {
		t.Fatalf("after Break: %v", err)
	}
	time.Sleep(200 * time.Millisecond) // its work still runs
	if next, err := l.TryAcquire(t.Context(), t.Name(), lock.TTL(ttl)); !errors.Is(err, lock.ErrHeld) {
		t.Errorf("before the broken lock was released: %v, %v", next, err)
	}
	_ = h.Release(t.Context())
	next, err := l.TryAcquire(t.Context(), t.Name(), lock.TTL(ttl))
	must(t, err)
	must(t, next.Release(t.Context()))
}

// If somebody deletes the node of a lock with MinHold, nothing of the lock is left after its
// Release. Its session would otherwise go on for ever.
func TestNothingIsLeftOfADeletedLockWithMinHold(t *testing.T) {
	t.Parallel()
	z := testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{})
	st := storeOn(t, z.Addrs(), options(z))
	c := taken(t, st, t.Name())
	p := stateOf(c)
	must(t, admin(t, z).Delete(p.node, -1))
	c.Keep = time.Minute
	if err := c.Free(t.Context()); !errors.Is(err, driver.ErrTaken) {
		t.Errorf("the release of a lock whose node was deleted: %v, want ErrTaken", err)
	}
	if n := st.pool.Live(p.s); n > 0 || p.s.holds() {
		t.Errorf("%d locks are left in the session", n)
	}
}

// Locks of four TTLs leave room to ask who has them.
func TestInspectBesideFourTTLs(t *testing.T) {
	t.Parallel()
	z := testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{})
	l, st := withStore(t, z.Addrs(), options(z))
	for i := range maxClasses {
		name := t.Name() + strconv.Itoa(i)
		h, err := l.Acquire(expect.Context(t), name, lock.TTL(ttl+time.Second+time.Duration(i)*200*time.Millisecond))
		must(t, err)
		defer func() { must(t, h.Release(t.Context())) }()
	}
	st.lastTTL.Store(0) // as if that session had given way to another TTL
	if all, err := lock.Inspect(t.Context(), l, t.Name()+"0"); err != nil || len(all) != 1 {
		t.Errorf("%v, %v", all, err)
	}
}
