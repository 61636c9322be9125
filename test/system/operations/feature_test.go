//go:build linux

package operations

import "github.com/interlock-go/lock"

// features are the parts of the application that a release lacks. Their files add them, unless
// the build tag nojobs is set. Each starts before the operation, with a Locker that is then closed.
var features []func(c *Cell, before lock.Locker) check

// earlyFeatures take seconds to get ready, so they start as soon as the holder and the rival are open.
var earlyFeatures []func(c *Cell) check

// check is what a feature asserts. Each function may be nil.
type check struct {
	// ready returns when the operation may begin.
	ready func()
	// recovered runs when the store serves again, with a Locker that was opened after the operation.
	recovered func(after lock.Locker)
	// last runs after the standby has taken over.
	last func()
}

func (c *Cell) startEarlyFeatures() {
	for _, start := range earlyFeatures {
		c.checks = append(c.checks, start(c))
	}
}

func (c *Cell) startFeatures() {
	before := c.open("before", c.tokenURL())
	for _, start := range features {
		c.checks = append(c.checks, start(c, before))
	}
	var err error
	asApplication(func() { err = before.Close() })
	c.Must(err)
	for _, check := range c.checks {
		if check.ready != nil {
			check.ready()
		}
	}
}

// checkFeatures calls meanwhile, which waits for renewals anyway, between their two checks.
func (c *Cell) checkFeatures(meanwhile func()) {
	after := c.open("after", c.tokenURL())
	for _, check := range c.checks {
		if check.recovered != nil {
			asApplication(func() { check.recovered(after) })
		}
	}
	meanwhile()
	for _, check := range c.checks {
		if check.last != nil {
			check.last()
		}
	}
}
