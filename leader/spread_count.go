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
// number with a delay where that may be temporary, since each change moves names.
type peerCount struct {
	n           int       // 0 until the first count is accepted
	first       time.Time // when that was
	grew        time.Time // when n last rose
	interrupted bool      // the store failed, and no count was accepted since
	afterOutage delay     // peers that still count may yet have to take their locks again

	seen   int // the store's number
	seenAt time.Time
	stable time.Duration // for how long seen has not risen
	waited time.Duration // for how long seen has not been n
}

// observe takes the store's number, and reports whether n now equals it.
func (c *peerCount) observe(seen int, now time.Time) bool {
	passed := min(now.Sub(c.seenAt), pollInterval) // an outage does not count as waiting
	if c.seen != c.n {
		c.waited += passed
	}
	c.stable += passed
	if seen > c.seen {
		c.stable = 0
	}
	c.seen, c.seenAt = seen, now
	if !c.isReliable() {
		return false
	}
	if c.n == 0 {
		c.first = now
	}
	if seen > c.n {
		c.grew = now
	}
	if c.interrupted && seen == c.n {
		c.afterOutage.start(reconnectTimeout)
	}
	c.n, c.interrupted, c.waited = seen, false, 0
	return true
}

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
func (c *peerCount) isRecovering() bool { return c.interrupted || c.afterOutage.lasts() }

// delay is a time during which a process leaves free names to others. It cannot be prolonged or
// repeated at once, so that a stream of events leaves no name without a leader.
type delay struct{ until time.Time }

func (d *delay) start(length time.Duration) {
	if time.Since(d.until) >= length {
		d.until = time.Now().Add(length)
	}
}

func (d *delay) lasts() bool { return time.Now().Before(d.until) }
