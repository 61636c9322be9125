package zookeeper

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/go-zookeeper/zk"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// A claim that marked its node as waiting, and then got the lock, is not taken for dead
// by those behind it.
func TestWaiterThatWonKeepsTheLock(t *testing.T) {
	t.Parallel()
	z := testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{Own: true})
	first, second, third := lockerOn(t, z.Addrs(), options(z)), lockerOn(t, z.Addrs(), options(z)), lockerOn(t, z.Addrs(), options(z))
	held, err := first.Acquire(expect.Context(t), "n")
	must(t, err)
	won, got := expect.InBackground(t, second, "n"), make(chan error, 1)
	within(t, waitLimit, "one waits", func() bool { return watches(t, z) == 1 })
	c := admin(t, z)
	within(t, waitLimit, "its node is marked as waiting", func() bool {
		return slices.ContainsFunc(childrenOf(t, c, "/interlock/n~"), func(name string) bool {
			_, stat, err := c.Exists("/interlock/n~/" + name)
			must(t, err)
			return stat.Version == waitingVersion
		})
	})
	go func() {
		_, err := third.Acquire(expect.Context(t), "n")
		got <- err
	}()
	within(t, waitLimit, "two wait", func() bool { return watches(t, z) == 2 })
	must(t, held.Release(t.Context()))
	h := expect.Next(t, "the hand-off", won)
	select {
	case err := <-got:
		t.Fatalf("two holders: %v", err)
	case <-time.After(2 * maxTurnTimeout): // a hold is made of time that passes
	}
	must(t, h.Confirm(t.Context()))
	must(t, h.Release(t.Context()))
	must(t, <-got)
}

// The write that marks a node as waiting may arrive late, but must not cost a holder its
// lock. And a waiter whose node was deleted must not get the lock.
func TestTurnIsTakenOnce(t *testing.T) {
	t.Parallel()
	z, o := sharedServer(t)
	st, admin := storeOn(t, z.Addrs(), o), admin(t, z)
	for what, write := range map[string]func(p *claimState) error{
		"never came": func(*claimState) error { return nil },
		"came, and had no answer": func(p *claimState) error {
			_, err := admin.Set(p.node, []byte(p.data), 0)
			return err
		},
	} {
		t.Run(what, func(t *testing.T) {
			holder, next := taken(t, st, "n"), waiting(st, "n")
			_ = next.Take(t.Context())
			p := next.Data.(*claimState)
			p.turn.marked = true
			must(t, write(p))
			must(t, holder.Free(t.Context()))
			must(t, next.Take(t.Context()))
			if _, err := admin.Set(p.node, nil, 0); !errors.Is(err, zk.ErrBadVersion) {
				t.Errorf("a late word that it waits: %v", err)
			}
			if err := admin.Delete(p.node, waitingVersion); !errors.Is(err, zk.ErrBadVersion) {
				t.Errorf("others can put the holder out: %v", err)
			}
			must(t, next.Free(t.Context()))
		})
	}
	holder, next := taken(t, st, "n"), waiting(st, "n")
	_ = next.Take(t.Context())
	p := next.Data.(*claimState)
	p.evictDeadWaiter(t.Context())
	must(t, admin.Delete(p.node, waitingVersion))
	before := p.zxid // the path may repeat, if the container was removed
	must(t, holder.Free(t.Context()))
	other := taken(t, st, "n")
	if err := next.Take(t.Context()); err == nil {
		t.Errorf("a waiter that was put out has the lock, beside %s", other.ID)
	}
	if p = next.Data.(*claimState); p.zxid == before || p.node == "" {
		t.Errorf("it does not queue anew: its node is %q", p.node)
	}
	must(t, other.Free(t.Context()))
	ctx, cancel := context.WithTimeout(t.Context(), waitLimit)
	defer cancel()
	st.Wait(ctx, &next.Claim)
	must(t, next.Take(ctx))
	must(t, next.Free(ctx))
}

// A dead waiter that could have one of two slots does not block it for long, even if
// another holder is before it.
func TestDeadWaiterForASlot(t *testing.T) {
	t.Parallel()
	z, o := sharedServer(t)
	st := storeOn(t, z.Addrs(), o)
	var claims []*expect.Claim
	for i := range 4 {
		c := waiting(st, "n")
		c.Others = 1
		if err := c.Take(t.Context()); (err == nil) != (i < 2) {
			t.Fatalf("claim %d of 2 slots: %v", i, err)
		}
		claims = append(claims, c)
	}
	dead, live := claims[2].Data.(*claimState), claims[3]
	dead.evictDeadWaiter(t.Context()) // it says that it waits, and nothing more
	must(t, claims[0].Free(t.Context()))
	ctx, cancel := context.WithTimeout(t.Context(), waitLimit)
	defer cancel()
	for live.Take(ctx) != nil && ctx.Err() == nil {
		st.Wait(ctx, &live.Claim)
	}
	if live.State != driver.Granted {
		t.Errorf("a slot was not to be had in time")
	}
}

// Waiters that died together cost a live one little more than one of them does.
func TestManyDeadWaiters(t *testing.T) {
	t.Parallel()
	z, o := sharedServer(t)
	st := storeOn(t, z.Addrs(), o)
	holder := taken(t, st, "n")
	for range 15 {
		dead := waiting(st, "n")
		_ = dead.Take(t.Context())
		dead.Data.(*claimState).evictDeadWaiter(t.Context()) // it says that it waits, and nothing more
	}
	live := waiting(st, "n")
	_ = live.Take(t.Context())
	must(t, holder.Free(t.Context()))
	began, slow := time.Now(), st.client.PeakRTT()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for live.Take(ctx) != nil && ctx.Err() == nil {
		st.Wait(ctx, &live.Claim)
		slow = max(slow, st.client.PeakRTT())
	}
	took, most := time.Since(began), 15*(maxTurnTimeout*2/3+4*slow) // one after the other would have 15 turns
	t.Logf("behind 15 dead waiters it took %v", took)
	if live.State != driver.Granted || took > most {
		t.Fatalf("behind 15 dead waiters state %d after %v, want the lock within %v", live.State, took, most)
	}
	must(t, live.Free(t.Context()))
}

// In an outage a waiter does not learn that another is dead. Afterwards that one has the
// whole time for its turn.
func TestNobodyIsDeadForAnOutage(t *testing.T) {
	t.Parallel()
	z, o := sharedServer(t)
	st := storeOn(t, z.Addrs(), o)
	holder, next, last := taken(t, st, "n"), waiting(st, "n"), waiting(st, "n")
	_ = next.Take(t.Context())
	_ = last.Take(t.Context())
	for _, c := range []*expect.Claim{next, last} {
		stateOf(c).evictDeadWaiter(t.Context()) // it says that it waits
	}
	must(t, holder.Free(t.Context()))
	p := stateOf(last)
	p.evictDeadWaiter(t.Context())
	if p.turn.next == "" {
		t.Fatal("it does not see whose turn it is")
	}
	within(t, waitLimit, "its turn has timed out", func() bool { return p.nextCheck() == 0 })
	away, cancel := context.WithCancel(t.Context())
	cancel()
	p.evictDeadWaiter(away)
	if p.turn.dead != 0 {
		t.Errorf("it takes %d for dead", p.turn.dead)
	}
	must(t, next.Take(t.Context()))
	must(t, next.Free(t.Context()))
	must(t, last.Free(t.Context()))
}

// A slow waiter takes the lock just after the one behind it has decided that it is dead.
func TestEvictDeadWaiter_ItHasJustTakenTheLock_LeavesIt(t *testing.T) {
	t.Parallel()
	z, o := sharedServer(t)
	st := storeOn(t, z.Addrs(), o)
	holder, slow, last := taken(t, st, "n"), waiting(st, "n"), waiting(st, "n")
	for _, c := range []*expect.Claim{slow, last} {
		_ = c.Take(t.Context())
		stateOf(c).evictDeadWaiter(t.Context()) // it says that it waits
	}
	must(t, holder.Free(t.Context()))
	p := stateOf(last)
	p.evictDeadWaiter(t.Context())
	within(t, waitLimit, "the slow waiter's turn has timed out", func() bool { return p.nextCheck() == 0 })
	must(t, slow.Take(t.Context()))
	p.evictDeadWaiter(t.Context())
	if err := last.Take(t.Context()); !errors.Is(err, expect.ErrHeld) {
		t.Errorf("the last waiter got %v, want ErrHeld", err)
	}
	must(t, slow.Renew(t.Context()))
	must(t, slow.Free(t.Context()))
	must(t, last.Free(t.Context()))
}
