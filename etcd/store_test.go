package etcd

import (
	"fmt"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// Claims share transactions, but one claim's result does not affect the others.
func TestManyClaimsInOneCall(t *testing.T) {
	t.Parallel()
	admin := clientOf(t, own(t).Addrs())
	var calls traffic
	st := storeOn(t, clientOf(t, admin.Endpoints(), calls.options()...))
	other := expect.Take(t, st, "held by another")
	odd := expect.NewClaim(st, "under a lease that is gone")
	odd.TTL = 20 * time.Second
	must(t, odd.Take(t.Context()))
	_, err := admin.Revoke(t.Context(), odd.Data.(*claimState).lock.id)
	must(t, err)

	var claims []*driver.Claim
	add := func(name string) *driver.Claim {
		c := &expect.NewClaim(st, name).Claim
		claims = append(claims, c)
		return c
	}
	do := func(op driver.Op) {
		for _, c := range claims {
			c.Op, c.Answer = op, driver.Answer{}
		}
		st.Do(t.Context(), claims)
	}
	for i := range 50 {
		add(fmt.Sprint(i))
	}
	before := calls.of("Txn")
	do(driver.Take)
	if n := calls.of("Txn") - before; n > 5 { // one, and copies if the machine is busy
		t.Errorf("%d transactions for 50 locks", n)
	}
	do(driver.Free)
	held, again := add(other.Name), add(odd.Name)
	again.TTL = odd.TTL
	for _, c := range claims[:50] {
		c.ID = expect.NewClaim(st, "").ID
	}
	do(driver.Take)
	for _, c := range claims {
		// Queued, where the machine is busy: a copy of the request can still come.
		if isHeld := c.State == driver.Held || c.State == driver.Queued; isHeld != (c == held) || !isHeld && c.State != driver.Granted {
			t.Errorf("%q: state %d (%v)", c.Name, c.State, c.Err)
		}
	}
	do(driver.Free)
	expect.Free(t, other)
	within(t, 40*time.Second, "nothing is left", func() bool { return len(keysUnder(t, admin, "interlock/")) == 0 })
}

// The lease of a lock may have been renewed long before the lock is taken, which must not
// shorten a lock that nobody renews.
func TestNoRenewLastsForATTL(t *testing.T) {
	t.Parallel()
	l := lockerOn(t, clientOf(t, own(t).Addrs()))
	h, err := l.Acquire(expect.Context(t), "n")
	must(t, err)
	const ttl = 12 * time.Second
	waiter := acquireInBackground(t, l, "n", lock.TTL(ttl), lock.NoRenew())
	time.Sleep(ttl / 4) // its lease gets old
	released := time.Now()
	must(t, h.Release(t.Context()))
	got := next(t, "the lock", waiter)
	if left := got.Deadline().Sub(released); left < ttl*7/8 {
		t.Errorf("a lock with a TTL of %v ends %v after it was taken", ttl, left)
	}
	must(t, got.Release(t.Context()))
}
