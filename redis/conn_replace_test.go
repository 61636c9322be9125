package redis

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/redis/internal/transport"
)

// fillPool leaves eight idle connections in the pool of a store.
func fillPool(t *testing.T, admin *goredis.Client, s *store) {
	t.Helper()
	must(t, admin.Do(t.Context(), "client", "pause", 500, "write").Err())
	var takers sync.WaitGroup
	for i := range 8 {
		takers.Go(func() {
			if err := s.claim(fmt.Sprintf("%p %d", s, i)).Take(t.Context()); err != nil {
				t.Error(err)
			}
		})
	}
	takers.Wait()
}

// renewsWithin asserts that at most so many renewals time out, or fail otherwise for a second.
func renewsWithin(t *testing.T, c claim, failures int) {
	t.Helper()
	for range failures + 1 {
		ctx, cancel := context.WithTimeout(t.Context(), transport.IOTimeout)
		err := c.Renew(ctx)
		cancel()
		if err == nil {
			return
		}
		time.Sleep(time.Second) // as between two attempts of package lock
	}
	t.Errorf("%s is not renewed after %d failures: %v", c.Name, failures, c.Err)
}

func TestRenew_MasterAndItsSentinelAreSilent_Long(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"URL", "client"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			ctx, group := t.Context(), testserver.NeedRedisSentinels(t, 1, 3)
			first, admin := group.Addrs()[:1], adminOf(t, group.Master) // the others are learned
			var s *store
			if kind == "URL" {
				s = openStore(t, "redis://"+first[0]+"?sentinel="+testserver.SentinelMaster)
			} else {
				client := goredis.NewFailoverClient(&goredis.FailoverOptions{
					SentinelAddrs: first, MasterName: testserver.SentinelMaster, ReadTimeout: transport.IOTimeout, MaxRetries: -1,
				})
				t.Cleanup(func() { client.Close() })
				s = onClient(t, client, Options{})
			}
			held := s.lock(t, "n")
			fillPool(t, admin, s)
			within(t, 10*time.Second, "the replica to have the lock", func() bool { return adminOf(t, group.Replicas[0]).Exists(ctx, lockKey).Val() == 1 })
			must(t, errors.Join(group.Sentinels[0].Pause(), group.Master.Pause()))
			renewsWithin(t, held, 5)
			must(t, errors.Join(group.Sentinels[0].Resume(), group.Master.Resume()))
		})
	}
}

func TestRenew_ServerIsFull(t *testing.T) {
	srv := startServer(t)
	ctx, l := t.Context(), openLocker(t, srv.url(""))
	var held []*lock.Handle
	for i, opts := range [][]lock.Option{nil, {lock.Shared()}, {lock.Slots(2), lock.MinHold(time.Minute)}} {
		h, err := l.Acquire(expect.Context(t), fmt.Sprint(i), opts...)
		must(t, err)
		held = append(held, h)
	}
	must(t, srv.admin().ConfigSet(ctx, "maxmemory", "1").Err())
	for _, h := range held {
		must(t, errors.Join(h.Confirm(ctx), h.Release(ctx)))
	}
}

// An administrator removes the master from the Sentinels, to add it again.
func TestAcquire_SentinelsForgetTheMaster(t *testing.T) {
	ctx, group := t.Context(), testserver.NeedRedisSentinels(t, 0, 1)
	s := openStore(t, "redis://"+group.Addrs()[0]+"?sentinel="+testserver.SentinelMaster)
	must(t, adminOf(t, group.Sentinels[0]).Do(ctx, "sentinel", "remove", testserver.SentinelMaster).Err())
	must(t, adminOf(t, group.Master).ClientKillByFilter(ctx, "type", "normal", "skipme", "yes").Err())
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	for i := range 2 { // the first may meet the closed connection
		if err := s.claim("n").Take(ctx); !errors.Is(err, driver.ErrUnavailable) || i == 1 && !strings.Contains(err.Error(), "no master with this name") {
			t.Error(err)
		}
	}
}

func TestBreak_MarkWithoutHolders(t *testing.T) {
	srv := startServer(t)
	ctx, l := t.Context(), openLocker(t, srv.url(""))
	must(t, srv.admin().Set(ctx, lockKey, "* r reader", time.Minute).Err())
	entries, err := lock.Inspect(ctx, l, "n")
	must(t, err)
	must(t, lock.Break(ctx, l, entries[0]))
	_, err = l.TryAcquire(ctx, "n")
	must(t, err)
}
