package redlock

import (
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// A waiter behind others that have stopped gets a free lock soon, whatever the
// TTL: the queues are package redis's, on each server.
func TestStoppedWaitersDoNotHoldUpOthers(t *testing.T) {
	t.Parallel()
	ss := start(t, 3, testserver.RedisOptions{})
	url := urlOf(ss.addrs(), "quarantine=off")
	holder, live := open1(t, url), open1(t, url)
	h, err := holder.Acquire(expect.Context(t), "n", lock.TTL(time.Minute))
	must(t, err)
	awaitEverywhere(t, ss)
	for _, id := range []string{"ONE", "TWO", "THREE"} {
		s := openStore(t, url)
		c := expect.NewClaim(s, "n")
		c.ID = id
		queueUp(t, c, s)
	}
	got := expect.InBackground(t, live, "n")
	c := admin(t, ss.addrs()[0])
	within(t, 5*time.Second, "the last to be queued", func() bool { return c.ZCard(t.Context(), "interlock:{n}:queue").Val() == 4 })
	must(t, h.Release(t.Context()))
	select {
	case h := <-got:
		if h != nil {
			must(t, h.Release(t.Context()))
		}
	case <-time.After(8 * time.Second):
		t.Error("waited 8s for a live waiter to have the free lock")
	}
}

// A server that was made a replica of another has no vote. It must not pass on the other's word
// either, which would count twice.
func TestReplicasTellNoWaiter(t *testing.T) {
	t.Parallel()
	ss, ctx := start(t, 1, testserver.RedisOptions{}), t.Context()
	replica := testserver.NeedRedis(t, testserver.RedisOptions{ReplicaOf: ss[0]})
	c := admin(t, ss[0].Addr())
	within(t, 10*time.Second, "the replica is in step", func() bool { return c.Wait(ctx, 1, 100*time.Millisecond).Val() == 1 })
	there := admin(t, replica.Addr()).PSubscribe(ctx, "*")
	defer there.Close()
	_, err := there.Receive(ctx)
	must(t, err)
	l := open1(t, urlOf(ss.addrs(), "quarantine=off"))
	holds, err := l.Acquire(expect.Context(t), "n")
	must(t, err)
	waits := expect.InBackground(t, l, "n")
	within(t, 10*time.Second, "somebody waits", func() bool { return c.Exists(ctx, "interlock:{n}:queue").Val() == 1 })
	must(t, holds.Release(ctx))
	h := expect.Next(t, "the waiter", waits)
	must(t, h.Release(ctx))
	must(t, c.Publish(ctx, "end", "").Err())
	for m, err := there.ReceiveMessage(ctx); m == nil || m.Channel != "end"; m, err = there.ReceiveMessage(ctx) {
		if must(t, err); m.Payload != "" { // which tests the subscription
			t.Errorf("the replica told %q", m.Payload)
		}
	}
}
