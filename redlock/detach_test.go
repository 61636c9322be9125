package redlock

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

const forAnHour = "quarantine=off&max_ttl=1h"

// detached returns a claim that has "n" for an hour. Its store is closed.
func detached(t *testing.T, ss servers) *expect.Claim {
	t.Helper()
	s, err := expect.Open(t.Context(), strings.Replace(urlOf(ss.addrs(), forAnHour), "=2s", "=10s", 1))
	must(t, err)
	defer s.Close()
	c := expect.NewClaim(s, "n")
	c.Owner = "first owner"
	must(t, c.Take(t.Context()))
	c.TTL = time.Hour
	if s.(*store).Detach(t.Context(), &c.Claim); c.State != driver.Granted {
		t.Fatalf("Detach: %+v", c.Answer)
	}
	return c
}

// resume continues the lock of a claim in a new store.
func resume(t *testing.T, ss servers, of *expect.Claim) *expect.Claim {
	t.Helper()
	s := reopen(t, ss.addrs(), forAnHour)
	c := expect.NewClaim(s, of.Name)
	c.ID = of.ID
	s.Resume(t.Context(), &c.Claim)
	return c
}

func isDetachedOn(t *testing.T, server *testserver.Redis, c *expect.Claim) bool {
	t.Helper()
	client := admin(t, server.Addr())
	defer client.Close()
	entry := client.Get(t.Context(), lockKey).Val()
	return strings.HasPrefix(entry, c.ID+" ") && strings.HasSuffix(entry, " first owner") && client.PTTL(t.Context(), lockKey).Val() > 50*time.Minute
}

func TestDetach_ServerHasAnOfferToAnother(t *testing.T) {
	t.Parallel()
	ss := start(t, 3, testserver.RedisOptions{})
	must(t, admin(t, ss[2].Addr()).Set(t.Context(), lockKey, "OTHER 1-0 waiter", offerTTL).Err())
	c := detached(t, ss)
	for i, server := range ss {
		if !isDetachedOn(t, server, c) {
			t.Errorf("server %d does not have the lock for an hour", i)
		}
	}
}

func TestResume_RollingRestart(t *testing.T) {
	t.Parallel()
	ss := start(t, 3, testserver.RedisOptions{})
	first := detached(t, ss)
	var c *expect.Claim
	for _, server := range ss {
		restartEmpty(t, server)
		if c = resume(t, ss, first); c.State != driver.Granted {
			t.Fatalf("Resume: %+v", c.Answer)
		}
		within(t, 10*time.Second, "the restarted server to have the lock for an hour", func() bool { return members(c) == 3 && isDetachedOn(t, server, first) })
		must(t, c.Renew(t.Context()))
	}
	must(t, c.Free(t.Context()))
	within(t, 10*time.Second, "nothing to be left", func() bool {
		left, err := residue(t.Context(), ss.addrs(), "n")
		return err == nil && len(left) == 0
	})
}

func TestResume_WithoutAMajority(t *testing.T) {
	t.Parallel()
	ss := start(t, 3, testserver.RedisOptions{})
	first := detached(t, ss)
	restartEmpty(t, ss[0])
	must(t, ss[1].Kill())
	if c := resume(t, ss, first); c.State != driver.Unknown || !errors.Is(c.Err, lock.ErrUnavailable) {
		t.Errorf("while the server that is down may have the lock: %+v", c.Answer)
	}
	must(t, ss[1].Restart())
	if c := resume(t, ss, first); c.State != driver.Gone || !errors.Is(c.Err, driver.ErrTaken) {
		t.Errorf("after a majority has lost it: %+v", c.Answer)
	}
	if isDetachedOn(t, ss[0], first) {
		t.Error("Resume has copied a lock that was lost")
	}
}

func TestResume_ServerThatWasAwayMayHaveTheLock(t *testing.T) {
	t.Parallel()
	ss := start(t, 3, testserver.RedisOptions{})
	first := detached(t, ss)
	must(t, ss[2].Kill())
	c := resume(t, ss, first)
	if c.State != driver.Granted {
		t.Fatalf("Resume: %+v", c.Answer)
	}
	must(t, admin(t, ss[0].Addr()).Del(t.Context(), lockKey).Err()) // as if it had missed the last Detach
	if err := c.Renew(t.Context()); !errors.Is(err, lock.ErrUnavailable) {
		t.Errorf("while a majority may have the lock: %v", err)
	}
	must(t, admin(t, ss[1].Addr()).Del(t.Context(), lockKey).Err())
	if err := c.Renew(t.Context()); !errors.Is(err, driver.ErrTaken) {
		t.Errorf("after a majority has lost it: %v", err)
	}
}

func TestResume_BrokenOrReleased(t *testing.T) {
	t.Parallel()
	ss := start(t, 3, testserver.RedisOptions{})
	ctx, first := t.Context(), detached(t, ss)
	must(t, reopen(t, ss.addrs(), forAnHour).Revoke(ctx, driver.Entry{Name: "n", ID: first.ID}))
	c := resume(t, ss, first)
	if c.State != driver.Gone || !errors.Is(c.Err, driver.ErrRevoked) {
		t.Fatalf("a broken lock: %+v", c.Answer)
	}
	must(t, c.Free(ctx))

	second := detached(t, ss)
	c = resume(t, ss, second)
	c.Keep = time.Minute
	must(t, c.Free(ctx))
	if c = resume(t, ss, second); c.State != driver.Gone || !errors.Is(c.Err, driver.ErrTaken) {
		t.Errorf("a lock that only MinHold keeps: %+v", c.Answer)
	}
}
