package conformance

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/interlock-go/lock"
)

var clockChecks = []check{
	{
		Name: "client-clock", needs: children, not: onlyClock,
		Rule: "A lock lasts for its TTL, whatever the wall clocks of its holder and of other clients show.",
		run:  clientClock,
	},
}

// clientClock gives a holder a clock that is behind, and a rival one that is ahead. Each is wrong
// by two TTLs, which TLS, Kerberos and signed requests tolerate.
func clientClock(_ context.Context, t *tester) error {
	c, name, ttl := t.open(), t.name(), t.ttl(time.Minute)
	skew := 2 * ttl
	if t.promise().Fencing != lock.FencingNone { // a store may need a timer for a name's first token
		c.free(c.take(name, lock.WithToken()))
	}
	began := time.Now()
	try := order{Op: "take", As: "h", Name: name, TTL: ttl, NoRenew: true}
	mustBeRefused := func(err error, clock string) {
		if took := time.Since(began); took > ttl/2 {
			t.must(timingf("asking for a lock with a TTL of %v took %v", ttl, took))
		}
		if err == nil {
			t.fail("a client got a held lock with a TTL of %v, when %s: %w", ttl, clock, errTwo)
		}
		if !errors.Is(err, lock.ErrHeld) {
			t.must(inconclusive(err))
		}
	}
	t.must(inconclusive(t.doSkewed(-skew, try)))
	_, err := c.try(name)
	mustBeRefused(err, fmt.Sprintf("the holder's clock was %v behind", skew))
	mustBeRefused(t.doSkewed(skew, try), fmt.Sprintf("its clock was %v ahead", skew))
	return nil
}

// doSkewed gives one order to a new child process whose clock is wrong by skew, and stands still.
// Unlike other children, it may crash without failing the check.
func (t *tester) doSkewed(skew time.Duration, o order) error {
	c := t.startChild(t.runner.server.URL, skewEnv+"="+skew.String())
	if _, err := c.answer(opBound, "a child process to open its client"); err != nil {
		return err
	}
	_, err := c.do(o)
	return err
}

// inconclusive ends the check as not run, unless err is nil: a correct client may need its timers.
func inconclusive(err error) error {
	if err == nil {
		return nil
	}
	return notRunError(fmt.Sprintf("no answer from a client whose clock is wrong and stands still, so make sure yourself that no lock ends by its time.Now: %.300v", err))
}
