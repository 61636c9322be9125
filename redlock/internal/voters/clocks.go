package voters

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/interlock-go/lock/driver"
)

// Clocks compares the servers' clocks with each other and with ours, to find a clock that has
// jumped, which makes locks expire early. If all servers seem to jump alike, our own clock stood
// still, as it does while the machine is paused.
type Clocks struct {
	quorum int
	maxTTL time.Duration
	base   driver.Instant

	mu      sync.Mutex
	servers []clock // each server's clock against the majority's
	ours    clock   // the majority's clock against ours
}

// clock says how far one clock is ahead of another.
type clock struct {
	ahead  time.Duration
	fuzz   time.Duration  // the greatest error of ahead
	doubt  time.Duration  // the greatest error of a reference since then: see Settle
	at     driver.Instant // when it was measured; zero for never
	until  driver.Instant // a server has no vote before this
	skewed bool           // the clock is far from a majority that agrees, so the server has no vote
}

const (
	// MaxSkew is how far a server's clock may be from the clocks of a majority. The first
	// comparison cannot tell whether a clock that is further away has just jumped.
	MaxSkew = 500 * time.Millisecond
	// ClockSlack is how far a clock may move against another, besides one part in clockDrift of the
	// time since the last measurement. That allows for delays on a busy machine.
	ClockSlack = 10 * time.Millisecond
	clockDrift = 1000
)

func newClocks(n int, maxTTL time.Duration) *Clocks {
	return &Clocks{quorum: n/2 + 1, maxTTL: maxTTL, base: driver.Now(), servers: make([]clock, n)}
}

// slack returns how far a clock may have moved since it was measured.
func (c *clock) slack(now driver.Instant) time.Duration {
	if c.at.IsZero() {
		return MaxSkew / 2 // half, since two clocks are compared
	}
	return c.fuzz + c.doubt + ClockSlack + min(now.Sub(c.at)/clockDrift, MaxSkew/2)
}

// see stores a measurement, unless the stored measurement is more precise and agrees with it.
func (c *clock) see(ahead, fuzz time.Duration, now driver.Instant) {
	slack := c.slack(now)
	asPrecise := fuzz <= slack
	disagrees := (ahead - c.ahead).Abs() > fuzz+slack
	if c.at.IsZero() || asPrecise || disagrees {
		c.ahead = ahead
		c.fuzz = fuzz
		c.doubt = 0
		c.at = now
	}
}

// Comparison is the result of a comparison. A server's clock is called level if its offset from the
// majority's clock is the same as before, within the error of the measurements.
type Comparison struct {
	now     driver.Instant
	shift   time.Duration // how far the majority's clock is ahead of ours, which counts from base
	fuzz    time.Duration // the greatest error of shift
	doubt   time.Duration // the greatest error of the stored measurement that shift relies on
	servers []reading
	seen    int  // how many servers have a reading
	most    int  // how many servers are level
	Sure    bool // a server that is not level has jumped
	Shifted bool // every reading has moved against our clock: a further server may show that they jumped
}

// reading is one server's clock in a comparison.
type reading struct {
	seen        bool
	clock, fuzz time.Duration // how far it is ahead of ours, and the greatest error of that
	moved       time.Duration // clock, less how far it was ahead of the majority's
	slack       time.Duration // the greatest error of moved
	level       bool          // it is as far ahead of the majority's as before
}

// Compare finds the majority's clock and the servers that are level with it. The samples were taken
// together, one for each server; a zero sample means none. Compare does not change c, since more
// samples may lead to another majority.
func (c *Clocks) Compare(now driver.Instant, samples []Sample) Comparison {
	c.mu.Lock()
	defer c.mu.Unlock()
	j := Comparison{now: now, servers: make([]reading, len(samples))}
	for i, s := range samples {
		if s.Sent.IsZero() {
			continue
		}
		fuzz := s.Got.Sub(s.Sent) / 2
		r := &j.servers[i]
		*r = reading{seen: true, clock: s.Clock - s.Sent.Sub(c.base) - fuzz, fuzz: fuzz}
		r.moved = r.clock - c.servers[i].ahead
		r.slack = fuzz + c.servers[i].slack(now)
		j.seen++
	}
	c.findLevel(&j)
	c.chooseReference(&j)
	return j
}

// findLevel marks the largest group of clocks that have moved alike as level. If not all clocks are
// in that group, it prefers the clocks that have not moved against ours, if any. c.mu is held.
func (c *Clocks) findLevel(j *Comparison) {
	for _, r := range j.servers {
		n := j.markLevel(r.moved, r.slack)
		if r.seen && n > j.most {
			j.shift, j.fuzz = r.moved, r.slack
			j.most = n
		}
	}
	if !c.ours.at.IsZero() {
		shift, fuzz := c.ours.ahead, c.ours.slack(j.now)
		unmoved := j.markLevel(shift, fuzz)
		j.Shifted = unmoved == 0
		someJumped := j.most < j.seen
		if someJumped && unmoved > 0 {
			j.shift, j.fuzz = shift, fuzz
			j.most = unmoved
			j.Sure = true
		}
	}
	j.markLevel(j.shift, j.fuzz)
	j.Sure = j.Sure || j.most >= c.quorum
}

// chooseReference takes the majority's clock from the level clock with the smallest error. The
// tolerance of findLevel must not become the error that Settle stores, which would then grow with
// each comparison. c.mu is held.
func (c *Clocks) chooseReference(j *Comparison) {
	var best *reading
	for i := range j.servers {
		r := &j.servers[i]
		if !r.level {
			continue
		}
		if best == nil || c.referenceError(r) < c.referenceError(best) {
			best = r
			j.shift, j.fuzz = r.moved, r.fuzz
			j.doubt = c.servers[i].fuzz + c.servers[i].doubt
		}
	}
}

// referenceError returns the slack of r, plus what it has surely moved against our clock. A clock
// that stands still is level between comparisons in quick succession, and as the reference it
// would make the other clocks seem to jump. c.mu is held.
func (c *Clocks) referenceError(r *reading) time.Duration {
	if c.ours.at.IsZero() {
		return r.slack
	}
	return r.slack + max((r.moved-c.ours.ahead).Abs()-r.fuzz-c.ours.fuzz, 0)
}

// markLevel marks and counts the clocks that are as far ahead of the majority's as before, if
// the majority's is ahead of ours by shift.
func (j *Comparison) markLevel(shift, fuzz time.Duration) (n int) {
	for i := range j.servers {
		r := &j.servers[i]
		r.level = r.seen && (r.moved-shift).Abs() <= r.slack+fuzz
		if r.level {
			n++
		}
	}
	return n
}

// Steady reports whether the clock of server i allows it to vote: the clock is level with a
// majority, is not skewed, and was not suspected of a jump within the last maxTTL.
func (c *Clocks) Steady(j *Comparison, i int) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	levelWithMajority := j.most >= c.quorum && j.servers[i].level
	return levelWithMajority && !c.servers[i].skewed && c.servers[i].until.Reached(j.now)
}

// Settle stores a comparison that is final, since no more samples will come. A server that is not
// level loses its vote for maxTTL. If it is not sure which clocks have jumped, every server with a
// reading does. A comparison of less than a majority is ignored.
func (c *Clocks) Settle(j *Comparison) {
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
		s.doubt = max(s.doubt, j.doubt)
		if !r.seen {
			continue
		}
		s.see(r.clock-j.shift, r.fuzz+j.fuzz, j.now)
		if !r.level || !j.Sure {
			s.until = j.now.Add(c.maxTTL)
		}
	}
	agreed := slices.ContainsFunc(c.servers, c.isNearMajority)
	for i, s := range c.servers {
		c.servers[i].skewed = agreed && !s.at.IsZero() && !c.isNearMajority(s)
	}
}

// isNearMajority reports whether a majority's clocks are within MaxSkew of s. c.mu is held.
func (c *Clocks) isNearMajority(s clock) bool {
	near := 0
	for _, other := range c.servers {
		bothMeasured := !s.at.IsZero() && !other.at.IsZero()
		if bothMeasured && (s.ahead-other.ahead).Abs() <= MaxSkew+s.fuzz+other.fuzz {
			near++
		}
	}
	return near >= c.quorum
}

// Why returns why a server's clock keeps it from voting, or nil if it does not.
func (c *Clocks) Why(j *Comparison, i int) error {
	compared := j.seen >= c.quorum && j.servers[i].seen
	if !compared || c.Steady(j, i) {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	r := j.servers[i]
	left := c.maxTTL
	if r.level && j.Sure {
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
	return fmt.Errorf("%w: server clock jumped or is not synchronized (%v %s the others): no vote %s",
		driver.ErrUnavailable, apart.Abs(), side, until)
}

// Now returns the time in µs since 1970, by the majority's clock, or by the machine's
// before the first comparison.
func (c *Clocks) Now() int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ours.at.IsZero() {
		return time.Now().UnixMicro()
	}
	return (c.ours.ahead + driver.Now().Sub(c.base)).Microseconds()
}

// Sample is a reading of a server's wall clock.
type Sample struct {
	Sent, Got driver.Instant // when the request was sent, and when its answer came
	Clock     time.Duration  // the server's time since 1970
}
