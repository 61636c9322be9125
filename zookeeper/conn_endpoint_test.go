package zookeeper

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/storekit/dialer"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/zookeeper/internal/zkclient"
)

// lockerByName returns a Locker on a host name that resolves to addrs().
func lockerByName(t *testing.T, o Options, addrs func() []string) lock.Locker {
	t.Helper()
	st, err := newStore(t.Context(), []string{"zk.test:2181"}, o, func(context.Context, string) ([]string, error) { return addrs(), nil })
	must(t, err)
	l, err := lock.New(st)
	must(t, err)
	t.Cleanup(func() { must(t, l.Close()) })
	return l
}

// The first lookup takes 5 s, and later ones hang. Only the last address has a live server.
func TestSlowNameWithDeadAddresses_Long(t *testing.T) {
	t.Parallel()
	z := testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{Own: true})
	refusing, frozen, live := proxyTo(t, z), proxyTo(t, z), proxyTo(t, z)
	refusing.SetMode(faultproxy.Refuse)
	frozen.SetMode(faultproxy.Blackhole)
	var lookups atomic.Int32
	l := lockerByName(t, options(z), func() []string {
		if lookups.Add(1) == 1 {
			time.Sleep(5 * time.Second)
		} else {
			<-t.Context().Done()
		}
		return []string{refusing.Addr(), frozen.Addr(), live.Addr()}
	})
	h, err := l.TryAcquire(t.Context(), "n")
	must(t, err)
	live.Cut()
	within(t, 20*time.Second, "the lock is confirmed", func() bool { return h.Confirm(t.Context()) == nil })
}

// The name moves while the old address keeps working. Another ensemble is followed only once
// the first has stopped.
func TestNameMoves_Long(t *testing.T) {
	t.Parallel()
	o := testserver.ZooKeeperOptions{Own: true}
	z, separate := testserver.NeedZooKeeper(t, o), testserver.NeedZooKeeper(t, o)
	var addr atomic.Pointer[string]
	addr.Store(new(z.Addrs()[0]))
	l := lockerByName(t, options(z), func() []string { return []string{*addr.Load()} })
	h, err := l.Acquire(expect.Context(t), "n")
	must(t, err)

	addr.Store(new(liar(t, func() []byte { return frame(nil) }, nil))) // it accepts connections, but no session
	time.Sleep(dialer.LookupInterval + dialer.LeaveAfter + zkclient.ProbeTimeout)
	must(t, h.Confirm(t.Context()))

	same := proxyTo(t, z)
	addr.Store(new(same.Addr()))
	within(t, time.Minute, "the lock is confirmed at the new address", func() bool {
		return same.Requests() > 0 && h.Confirm(t.Context()) == nil
	})

	addr.Store(new(separate.Addrs()[0]))
	time.Sleep(dialer.LookupInterval + dialer.LeaveAfter + zkclient.ProbeTimeout)
	must(t, h.Confirm(t.Context()))
	must(t, z.Kill())
	within(t, time.Minute, "the lock is lost", func() bool { return h.Err() != nil })
	_, err = l.Acquire(expect.Context(t), "n", lock.MaxWait(time.Minute))
	must(t, err)
	if _, err := lockerOn(t, separate.Addrs(), options(z)).TryAcquire(t.Context(), "n"); !errors.Is(err, lock.ErrHeld) {
		t.Errorf("on the new server: %v, want ErrHeld", err)
	}
}
