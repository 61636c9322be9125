package leader

import "time"

const (
	// The first count is used once it has not risen for startDelay, or after maxDelay.
	startDelay = entryDelay + recountInterval
	maxDelay   = 4 * time.Second
	// reconnectTimeout is how long a process waits for its peers after an outage.
	reconnectTimeout = 5 * time.Second
)

// peerCount is the number of processes among which a list is divided. It follows the store's
// count, but delays a change that may be temporary, since each change moves names.
type peerCount struct {
	n             int // 0 until the first count is accepted
	firstAccepted time.Time
	lastIncrease  time.Time // when n last rose
	interrupted   bool      // the store failed, and no count was accepted since
	afterOutage   delay     // gives the peers time to take their locks again

	seen   int // the count that the store last reported
	seenAt time.Time
	stable time.Duration // for how long seen has not risen
	waited time.Duration // for how long seen has differed from n
}

// observe records the store's count, and reports whether n now equals it.
func (c *peerCount) observe(seen int, now time.Time) bool {
	passed := min(now.Sub(c.seenAt), pollInterval) // an outage does not count as waiting
	if c.seen != c.n {
		c.waited += passed
	}
	c.stable += passed
	if seen > c.seen {
		c.stable = 0
	}
	c.seen = seen
	c.seenAt = now
	if !c.isReliable() {
		return false
	}
	if c.n == 0 {
		c.firstAccepted = now
	}
	if seen > c.n {
		c.lastIncrease = now
	}
	if c.interrupted && seen == c.n {
		c.afterOutage.start(reconnectTimeout)
	}
	c.n = seen
	c.interrupted = false
	c.waited = 0
	return true
}

// isReliable reports whether the store's count may be accepted.
func (c *peerCount) isReliable() bool {
	switch {
	case c.n == 0:
		return c.stable >= startDelay || c.waited >= maxDelay
	case c.isRecovering():
		return c.seen == c.n || c.waited >= reconnectTimeout
	}
	return true
}

// isRecovering reports whether a free lock may be one that a peer lost in an outage.
func (c *peerCount) isRecovering() bool { return c.interrupted || c.afterOutage.isActive() }

// delay is a time during which a process leaves free names to others. It cannot be prolonged or
// repeated at once, so that a stream of events leaves no name without a leader.
type delay struct{ until time.Time }

func (d *delay) start(length time.Duration) {
	if time.Since(d.until) >= length {
		d.until = time.Now().Add(length)
	}
}

func (d *delay) isActive() bool { return time.Now().Before(d.until) }
