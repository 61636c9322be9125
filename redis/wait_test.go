package redis

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/stores/redisconn"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/redis/internal/transport"
)

// A free lock reaches a live waiter soon, whatever became of those before it in
// the queue, and whatever the TTL.
func TestFreeLockReachesALiveWaiter(t *testing.T) {
	t.Parallel()
	single := startServer(t)
	cluster := testserver.NeedRedisCluster(t, 3)
	for store, url := range map[string]string{"one server": single.url(""), "Cluster": clusterURL(cluster, "")} {
		for _, c := range []struct {
			what   string
			before int // waiters before the live one: in the queue, and from then on silent
			free   func(t *testing.T, h *lock.Handle, before []claim)
		}{
			{"two stopped", 2, func(t *testing.T, h *lock.Handle, _ []claim) { must(t, h.Release(t.Context())) }},
			{"eight stopped", 8, func(t *testing.T, h *lock.Handle, _ []claim) { must(t, h.Release(t.Context())) }},
			{"killed", 8, func(t *testing.T, h *lock.Handle, before []claim) {
				for _, f := range before {
					f.s.conn.Sub.Close()
				}
				must(t, h.Release(t.Context()))
			}},
			{"one stopped, one gives up during its offer", 2, func(t *testing.T, h *lock.Handle, before []claim) {
				must(t, h.Release(t.Context()))
				before[1].free(t)
			}},
			{"one gives up its own offer, one stopped", 3, func(t *testing.T, h *lock.Handle, before []claim) {
				must(t, h.Release(t.Context()))
				before[0].free(t)
			}},
			{"MinHold, and the first gives up", 1, func(t *testing.T, h *lock.Handle, before []claim) {
				must(t, h.Release(t.Context()))
				before[0].free(t)
			}},
			{"the entry is removed by hand", 1, func(t *testing.T, h *lock.Handle, before []claim) {
				must(t, before[0].s.conn.Redis.Del(t.Context(), before[0].s.entry(before[0]).keys.Lock).Err())
			}},
		} {
			t.Run(store+"/"+c.what, func(t *testing.T) {
				t.Parallel()
				holder, live := openLocker(t, url), openLocker(t, url)
				opts := []lock.Option{lock.TTL(time.Minute), lock.NoRenew()}
				if strings.HasPrefix(c.what, "MinHold") {
					opts = append(opts, lock.MinHold(time.Second))
				}
				h, err := holder.Acquire(expect.Context(t), t.Name(), opts...)
				must(t, err)
				var before []claim // that do nothing by themselves, which is what one does that is stopped
				for range c.before {
					before = append(before, openStore(t, url).enqueue(t, t.Name()))
				}
				got := expect.InBackground(t, live, t.Name())
				queued(t, before[0].s, t.Name(), c.before+1)
				c.free(t, h, before)
				freed := time.Now()
				select {
				case h := <-got:
					if h != nil {
						t.Logf("after %v", time.Since(freed).Round(time.Millisecond))
						must(t, h.Release(t.Context()))
					}
				case <-time.After(6 * time.Second): // the aim is 2 s
					t.Fatal("waited 6s for a live waiter to have the free lock")
				}
			})
		}
	}
}

func queued(t *testing.T, s *store, name string, n int) {
	t.Helper()
	within(t, 10*time.Second, "the waiters to be queued", func() bool {
		return s.conn.Redis.ZCard(t.Context(), s.keyspace.Keys(name).Queue).Val() == int64(n)
	})
}

// A lock in its last millisecond is not one without an end, for which the reply
// is -1.
func TestLastMillisecond(t *testing.T) {
	for left, most := range map[int64]time.Duration{0: 20 * time.Millisecond, 1: 20 * time.Millisecond, -1: redisconn.LookEvery, 60_000: redisconn.LookEvery} {
		s, c := &store{conn: new(transport.Client)}, new(driver.Claim)
		s.conn.Sub = redisconn.NewSubscription(nil, "", true, nil)
		s.handleHeld(c, &claimState{wakeup: make(chan struct{})}, []any{"ID 0 owner", left, int64(0), int64(0)})
		if c.Again <= 0 || c.Again > most || (left == -1) != (c.Left == 0) {
			t.Errorf("PTTL %d: %v left, and the waiter looks again after %v", left, c.Left, c.Again)
		}
	}
}

// What a waiter heard of a holder before the server died is not true any more.
func TestDeadServerHoldsNothing(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	holder, waiter := openLocker(t, s.url("")), openLocker(t, s.url(""))
	_, err := holder.Acquire(expect.Context(t), "n")
	must(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
	defer cancel()
	ended := make(chan error, 1)
	go func() { _, err := waiter.Acquire(ctx, "n"); ended <- err }()
	queued(t, openStore(t, s.url("")), "n", 1)
	must(t, s.Kill())
	select {
	case err := <-ended:
		if errors.Is(err, lock.ErrHeld) || !errors.Is(err, lock.ErrUnavailable) {
			t.Errorf("a wait that ended after the server had died: %v", err)
		}
	case <-time.After(10 * time.Second):
		t.Fatal("waited 10s for an Acquire whose ctx ends after 3s")
	}
}

// The waiter sleeps until the holder's time would have ended, unless it is told
// that it ends sooner.
func TestWaiterHearsOfAShortenedHold(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	holder, err := lock.Open(t.Context(), s.URL())
	must(t, err)
	defer holder.Close()
	waiter, err := lock.Open(t.Context(), s.URL())
	must(t, err)
	defer waiter.Close()
	h, err := holder.Acquire(expect.Context(t), "n", lock.TTL(25*time.Second), lock.NoRenew(), lock.MinHold(2*time.Second))
	must(t, err)
	got := make(chan error, 1)
	go func() {
		w, err := waiter.Acquire(expect.Context(t), "n")
		if err == nil {
			err = w.Release(t.Context())
		}
		got <- err
	}()
	admin := s.admin()
	within(t, 5*time.Second, "the waiter to be queued", func() bool {
		return admin.Exists(t.Context(), "interlock:{n}:queue").Val() == 1
	})
	must(t, errors.Join(h.Release(t.Context()), holder.Close()))
	select {
	case err := <-got:
		must(t, err)
	case <-time.After(12 * time.Second):
		t.Error("waited 12s for the waiter to have the lock, of which 2s were left at most")
	}
}

func TestWaiterLooksForItselfWhereNobodyMayPublish(t *testing.T) {
	s := startServer(t)
	admin := s.admin()
	must(t, admin.Do(t.Context(), "ACL", "SETUSER", "mute", "on", ">pw", "~*", "&*", "+@all", "-publish").Err())
	url := "redis://mute:pw@" + s.Addr()
	holder, err := lock.Open(t.Context(), url)
	must(t, err)
	defer holder.Close()
	waiter, err := lock.Open(t.Context(), url)
	must(t, err)
	defer waiter.Close()
	h, err := holder.Acquire(expect.Context(t), "n", lock.TTL(25*time.Second))
	must(t, err)
	got := make(chan error, 1)
	before := calls(t, admin, "evalsha")
	go func() {
		_, err := waiter.Acquire(expect.Context(t), "n")
		got <- err
	}()
	within(t, 5*time.Second, "the waiter to find the lock held", func() bool { return calls(t, admin, "evalsha") != before })
	must(t, h.Release(t.Context()))
	select {
	case err := <-got:
		must(t, err)
	case <-time.After(10 * time.Second):
		t.Error("waited 10s for the waiter to find the lock free")
	}
}
