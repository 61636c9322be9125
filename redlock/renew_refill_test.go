package redlock

import (
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// A grant runs out before its first renewal. A server that has forgotten the successor must not revive it.
func TestRefill_GrantHasExpired_RespectsQuarantine(t *testing.T) {
	t.Parallel()
	ss, ctx := start(t, 3, testserver.RedisOptions{}), t.Context()
	url, third := urlOf(ss.addrs(), "max_ttl=5s"), admin(t, ss[2].Addr())
	c, l := expect.NewClaim(openStore(t, url), "n"), open1(t, url, lock.TTL(5*time.Second))
	_, err := l.Acquire(expect.Context(t), "after the quarantine")
	must(t, err)
	time.Sleep(time.Second)

	c.TTL = 1200 * time.Millisecond
	must(t, third.Set(ctx, lockKey, "PREVIOUS 1-1 previous", c.TTL).Err())
	must(t, c.Take(ctx))
	afterRefills := time.After(25 * refillDelay)
	must(t, admin(t, ss[0].Addr()).PExpire(ctx, lockKey, c.TTL+2*time.Second).Err()) // as if the request had come late
	successor, err := l.Acquire(expect.Context(t), "n", lock.NoRenew())
	must(t, err)
	must(t, third.FlushAll(ctx).Err())
	<-afterRefills
	if c.Renew(ctx) == nil && successor.Err() == nil {
		t.Error("two holders")
	}
}

// A copy that is answered late may have been made late, after the grant had expired.
func TestRefill_AnsweredAfterHeldUntil_DoesNotCount(t *testing.T) {
	t.Parallel()
	ss := start(t, 1, testserver.RedisOptions{})
	ps, via := proxies(t, ss.addrs())
	s, server := openStore(t, defaultURL(via)+"?node_timeout=10s").(*store), admin(t, ss[0].Addr())
	c := expect.NewClaim(s, "n")
	ps[0].SetMode(faultproxy.HoldRequests)
	s.refill([]refill{{s.stateOf(&c.Claim), time.Minute}}, driver.Now().Add(2*time.Second))
	time.Sleep(2 * time.Second)
	ps[0].SetMode(faultproxy.Pass)
	within(t, 20*time.Second, "the copy is answered", func() bool { return s.taking.Load() == 0 })
	if copies := server.Exists(t.Context(), lockKey).Val(); copies != 1 || members(c) != 0 {
		t.Errorf("%d of %d copies count, want 0 of 1", members(c), copies)
	}
	expect.Free(t, c)
	within(t, 10*time.Second, "the copy is freed", func() bool { return server.Exists(t.Context(), lockKey).Val() == 0 })
}

func TestRefill_FarServerRefusesAfterTheRound_GetsCopyBeforeRenewal(t *testing.T) {
	t.Parallel()
	ss := start(t, 3, testserver.RedisOptions{})
	ps, via := proxies(t, ss.addrs())
	l, far := open1(t, urlOf(via, "quarantine=off&max_ttl=10m")), admin(t, ss[2].Addr())
	must(t, tryLock(t, l, "warm-up").Release(t.Context()))
	ps[2].SetMode(faultproxy.Delay(20 * time.Millisecond))
	must(t, far.Set(t.Context(), lockKey, "PREVIOUS 1-1 previous", 3*refillDelay).Err())
	h := tryLock(t, l, "n", lock.TTL(10*time.Minute))
	within(t, 10*time.Second, "the far server has the lock", func() bool { return far.PTTL(t.Context(), lockKey).Val() > time.Minute })
	must(t, ss[0].Kill())
	within(t, 10*time.Second, "the other two renew it", func() bool { return h.Confirm(expect.Context(t)) == nil })
}

// Without a majority's answer the lock may have expired, and the server may have forgotten a successor.
func TestRefill_RenewalIsUnconfirmed_RespectsQuarantine(t *testing.T) {
	t.Parallel()
	ss := start(t, 1, testserver.RedisOptions{})
	s := openStore(t, urlOf(ss.addrs(), "")).(*store)
	c := &expect.NewClaim(s, "n").Claim
	r := &renewal{st: s, asked: []renewed{{cs: s.stateOf(c), ms: 60_000}}}
	r.close([]*driver.Claim{c})
	r.refill()
	within(t, 20*time.Second, "the copy is answered", func() bool { return s.taking.Load() == 0 })
	if admin(t, ss[0].Addr()).Exists(expect.Context(t), lockKey).Val() != 0 {
		t.Error("a server in quarantine took the copy")
	}
}
