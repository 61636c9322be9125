package zookeeper

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// Trust in a lock that was waited for lacks only what no transaction can prove.
func TestWaitedLockOnAStockServer_Long(t *testing.T) {
	t.Parallel()
	z := testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{Stock: true})
	p := proxyTo(t, z)
	first, next := lockerOn(t, z.Addrs(), Options{}), lockerOn(t, []string{p.Addr()}, Options{})
	waiters := make(map[*lock.Handle]<-chan *lock.Handle)
	for name, kind := range kinds {
		h, err := first.Acquire(expect.Context(t), name)
		must(t, err)
		waiters[h] = expect.InBackground(t, next, name, kind)
	}
	time.Sleep(5 * z.Tick) // the session's creation no longer proves enough
	var won []*lock.Handle
	for h, got := range waiters {
		released := time.Now()
		must(t, h.Release(t.Context()))
		h = expect.Next(t, "the hand-off", got)
		if left := h.Deadline().Sub(released); left < lock.DefaultTTL-4*z.Tick {
			t.Errorf("%v is trusted for %v", h, left)
		}
		won = append(won, h)
	}
	p.SetMode(faultproxy.HoldRequests)
	time.Sleep(lock.DefaultTTL / 3)
	p.SetMode(faultproxy.Pass)
	for _, h := range won {
		must(t, h.Err())
		within(t, waitLimit, "the lock is confirmed", func() bool { return h.Confirm(t.Context()) == nil })
	}
}

func TestTTLLimitsOfAStockServer_Long(t *testing.T) {
	t.Parallel()
	z := testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{Stock: true})
	url := "zk://" + z.Addrs()[0] + "?"
	for query, limit := range map[string]string{"ttl=11s": "12s", "ttl=41s": "40s", "ttl=30s&grace=11s": "40s"} {
		if _, err := lock.Open(t.Context(), url+query); !errors.Is(err, lock.ErrInvalid) || !strings.Contains(err.Error(), limit) {
			t.Errorf("%s: got %v, want ErrInvalid that names %s", query, err, limit)
		}
	}
	open := func(query string) lock.Locker {
		l, err := lock.Open(t.Context(), url+query)
		must(t, err)
		t.Cleanup(func() { must(t, l.Close()) })
		return l
	}
	first, next, cron := open("ttl=12s"), open("ttl=12s"), open("ttl=12s&min_hold=5m")
	job, err := cron.Acquire(expect.Context(t), "job")
	must(t, err)
	must(t, job.Release(t.Context()))
	defer func() {
		all, err := lock.Inspect(t.Context(), first, "job")
		if err != nil || len(all) != 1 || all[0].Left < 3*time.Minute {
			t.Fatalf("Inspect: got %+v, %v; want the rest of MinHold", all, err)
		}
		must(t, lock.Break(t.Context(), first, all[0])) // or Close would wait for it
	}()
	h, err := first.Acquire(expect.Context(t), "n")
	must(t, err)
	got := expect.InBackground(t, next, "n")
	time.Sleep(h.TTL() + z.Tick)
	must(t, h.Release(t.Context()))
	h = expect.Next(t, "the hand-off", got)
	time.Sleep(time.Until(h.Deadline()))
	must(t, h.Release(t.Context()))
}
