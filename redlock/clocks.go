package redlock

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/interlock-go/lock/driver"
)

// clocks compares the servers' clocks with each other and with ours, to find one that has
// jumped: that ends locks early. If all seem to jump alike, our own clock stood still, as
// that of a paused machine does.
type clocks struct {
	quorum int
	maxTTL time.Duration
	base   driver.Instant

	mu      sync.Mutex
	servers []clock // each against the majority's
	ours    clock   // the majority's against ours
}

// clock says how far one clock is ahead of another.
type clock struct {
	ahead  time.Duration
	fuzz   time.Duration  // the greatest error of ahead
	doubt  time.Duration  // the greatest error of a reference since then: see settle
	at     driver.Instant // when it was measured; zero for never
	until  driver.Instant // a server has no vote before this
	skewed bool           // nor while it is far from a majority that agrees
}

const (
	// clocksApart is how far a server's clock may be from those of a majority. At the first look,
	// nobody can say whether one that is further has just jumped.
	clocksApart = 500 * time.Millisecond
	// A clock may move against another by clockSlack, and by one part in clockDrift of the
	// time since the last look. That allows for delays on a busy machine.
	clockSlack = 10 * time.Millisecond
	clockDrift = 1000
)

func newClocks(n int, maxTTL time.Duration) *clocks {
	return &clocks{quorum: n/2 + 1, maxTTL: maxTTL, base: driver.Now(), servers: make([]clock, n)}
}

// slack returns how far a clock may have moved since it was measured.
func (c *clock) slack(now driver.Instant) time.Duration {
	if c.at.IsZero() {
		return clocksApart / 2 // half, since two clocks are compared
	}
	return c.fuzz + c.doubt + clockSlack + min(now.Sub(c.at)/clockDrift, clocksApart/2)
}

// see stores a measurement, unless the one before is more precise and agrees with it.
func (c *clock) see(ahead, fuzz time.Duration, now driver.Instant) {
	if c.at.IsZero() || fuzz <= c.slack(now) || (ahead-c.ahead).Abs() > fuzz+c.slack(now) {
		c.ahead, c.fuzz, c.doubt, c.at = ahead, fuzz, 0, now
	}
}

// clockCheck is the result of a comparison.
type clockCheck struct {
	now     driver.Instant
	shift   time.Duration // how far the majority's clock is ahead of ours, which counts from base
	fuzz    time.Duration // the greatest error of shift
	doubt   time.Duration // the greatest error of the stored measurement that shift relies on
	servers []reading
	seen    int  // how many servers have a reading
	most    int  // how many are level
	sure    bool // a server that is not level has jumped
	shifted bool // all that were seen have moved against our clock: one more may show that they jumped
}

// reading is one server's clock in a comparison.
type reading struct {
	seen        bool
	clock, fuzz time.Duration // how far it is ahead of ours, and the greatest error of that
	moved       time.Duration // clock, less how far it was ahead of the majority's
	slack       time.Duration // the greatest error of moved
	level       bool          // it is as far ahead of the majority's as before
}

// compare judges samples that were taken together, one for each server; a zero sample
// means none. It does not change c, since more samples may lead to another majority.
func (c *clocks) compare(now driver.Instant, samples []sample) clockCheck {
	c.mu.Lock()
	defer c.mu.Unlock()
	j := clockCheck{now: now, servers: make([]reading, len(samples))}
	for i, s := range samples {
		if s.sent.IsZero() {
			continue
		}
		fuzz := s.got.Sub(s.sent) / 2
		r := &j.servers[i]
		*r = reading{seen: true, clock: s.clock - s.sent.Sub(c.base) - fuzz, fuzz: fuzz}
		r.moved, r.slack = r.clock-c.servers[i].ahead, fuzz+c.servers[i].slack(now)
		j.seen++
	}
	for _, r := range j.servers {
		if n := j.level(r.moved, r.slack); r.seen && n > j.most {
			j.shift, j.fuzz, j.most = r.moved, r.slack, n
		}
	}
	j.shifted = !c.ours.at.IsZero() && j.level(c.ours.ahead, c.ours.slack(now)) == 0
	if j.most < j.seen && !c.ours.at.IsZero() {
		// Some have jumped. Those that are where we expect them have not.
		shift, fuzz := c.ours.ahead, c.ours.slack(now)
		if n := j.level(shift, fuzz); n > 0 {
			j.shift, j.fuzz, j.most, j.sure = shift, fuzz, n, true
		}
	}
	j.level(j.shift, j.fuzz)
	j.sure = j.sure || j.most >= c.quorum
	// The best-known clock is the reference. The tolerance of the comparison must not become the
	// error of what settle stores: it would grow with each look.
	var best *reading
	for i := range j.servers {
		if r := &j.servers[i]; r.level && (best == nil || c.referenceError(r) < c.referenceError(best)) {
			best, j.shift, j.fuzz, j.doubt = r, r.moved, r.fuzz, c.servers[i].fuzz+c.servers[i].doubt
		}
	}
	return j
}

// referenceError returns the slack of r, plus what it has surely moved against our clock. A clock
// that stands still is level between close looks, and as the reference it would make the others
// seem to jump. c.mu is held.
func (c *clocks) referenceError(r *reading) time.Duration {
	if c.ours.at.IsZero() {
		return r.slack
	}
	return r.slack + max((r.moved-c.ours.ahead).Abs()-r.fuzz-c.ours.fuzz, 0)
}

// level marks and counts the clocks that are as far ahead of the majority's as before, if
// the majority's is ahead of ours by shift.
func (j *clockCheck) level(shift, fuzz time.Duration) (n int) {
	for i := range j.servers {
		r := &j.servers[i]
		if r.level = r.seen && (r.moved-shift).Abs() <= r.slack+fuzz; r.level {
			n++
		}
	}
	return n
}

// steady reports whether a server's clock has not jumped for long enough to have a vote.
func (c *clocks) steady(j *clockCheck, i int) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return j.most >= c.quorum && j.servers[i].level && !c.servers[i].skewed && c.servers[i].until.Reached(j.now)
}

// settle stores a comparison that is final, since no more samples will come. If no
// majority agrees, any of them may have jumped, and none has a vote.
func (c *clocks) settle(j *clockCheck) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if j.seen < c.quorum {
		return
	}
	// New measurements inherit the reference's error, so old ones may be off against them by that much.
	c.ours.doubt = max(c.ours.doubt, j.doubt)
	c.ours.see(j.shift, j.fuzz, j.now)
	for i, r := range j.servers {
		s := &c.servers[i]
		if s.doubt = max(s.doubt, j.doubt); !r.seen {
			continue
		}
		s.see(r.clock-j.shift, r.fuzz+j.fuzz, j.now)
		if !r.level || !j.sure {
			s.until = j.now.Add(c.maxTTL)
		}
	}
	agreed := slices.ContainsFunc(c.servers, c.isNearMajority)
	for i, s := range c.servers {
		c.servers[i].skewed = agreed && !s.at.IsZero() && !c.isNearMajority(s)
	}
}

// isNearMajority reports whether a majority's clocks are within clocksApart of s. c.mu is held.
func (c *clocks) isNearMajority(s clock) bool {
	near := 0
	for _, other := range c.servers {
		if !s.at.IsZero() && !other.at.IsZero() && (s.ahead-other.ahead).Abs() <= clocksApart+s.fuzz+other.fuzz {
			near++
		}
	}
	return near >= c.quorum
}

// why returns why a server's clock keeps it from voting, or nil if it does not.
func (c *clocks) why(j *clockCheck, i int) error {
	if j.seen < c.quorum || !j.servers[i].seen || c.steady(j, i) {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	r := j.servers[i]
	left := c.maxTTL
	if r.level && j.sure {
		left = c.servers[i].until.Sub(j.now)
	}
	apart := (r.clock - j.shift).Round(time.Millisecond)
	side := "ahead of"
	if apart < 0 {
		side = "behind"
	}
	until := fmt.Sprint("for another ", max(left, 0).Round(time.Millisecond))
	if c.servers[i].skewed {
		until = "until it is corrected"
	}
	return fmt.Errorf("%w: server clock jumped or is not synchronized (%v %s the others): no vote %s", driver.ErrUnavailable, apart.Abs(), side, until)
}

// now returns the time in µs since 1970, by the majority's clock, or by the machine's
// before the first comparison.
func (c *clocks) now() int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ours.at.IsZero() {
		return time.Now().UnixMicro()
	}
	return (c.ours.ahead + driver.Now().Sub(c.base)).Microseconds()
}

// sample is a reading of a server's wall clock.
type sample struct {
	sent, got driver.Instant // when the request was sent, and when its answer came
	clock     time.Duration  // the server's time since 1970
}
