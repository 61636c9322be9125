package expect

import (
	"cmp"
	"testing"
	"time"

	"github.com/interlock-go/lock/driver"
)

// TrustCountsFromSending takes and renews a lock while replies are late. The server's timer starts
// before its reply, so the store must count the TTL from a time before the delay. delayReplies
// delays everything that the claim's servers send from then on.
func TrustCountsFromSending(t testing.TB, c *Claim, delayReplies func(time.Duration)) {
	t.Helper()
	const delay = 200 * time.Millisecond
	delayReplies(delay)
	defer delayReplies(0)
	time.Sleep(delay) // replies that were under way have arrived
	check := func(what string, op driver.Op) {
		t.Helper()
		from := c.TrustedFrom(t, op)
		if age := driver.Now().Sub(from); age < delay {
			t.Errorf("%s counts from %v ago, but its reply took %v", what, age, delay)
		}
	}
	check("the grant", driver.Take)
	check("the renewal", driver.Renew)
	OK(t, c.Free(Context(t)))
}

// TrustedFrom takes or renews the lock, and returns the time from which the engine would count its TTL.
func (c *Claim) TrustedFrom(t testing.TB, op driver.Op) driver.Instant {
	t.Helper()
	OK(t, c.ask(Context(t), op))
	return cmp.Or(c.From, c.Sent)
}
