package leader

import "time"

const (
	// A higher count is used once it has not changed for growthDelay, and the first count after
	// startDelay. So the peers give up names at about the time at which a new process looks for them.
	growthDelay = 500 * time.Millisecond
	startDelay  = pollInterval + growthDelay
	maxDelay    = 4 * time.Second
	// reconnectTimeout is how long a process waits for its peers after an outage.
	reconnectTimeout = 5 * time.Second
)

// peerCount is the number of processes among which a list is divided. It follows the store's
// number with a delay where that may be temporary, since each change moves names.
type peerCount struct {
	n           int       // 0 until the first count is accepted
	grew        time.Time // when n last rose
	interrupted bool      // the store failed, and no count was accepted since
	afterOutage delay     // peers that still count may yet have to take their locks again

	seen      int // the store's number
	seenSince time.Time
	differs   time.Time // since when seen has not been n, or zero
}

// observe takes the store's number, and reports whether n now equals it.
func (c *peerCount) observe(seen int, now time.Time) bool {
	if seen != c.seen {
		c.seen, c.seenSince = seen, now
	}
	if c.differs.IsZero() {
		c.differs = now
	}
	if !c.isReliable(now.Sub(c.seenSince), now.Sub(c.differs)) {
		return false
	}
	if seen > c.n {
		c.grew = now
	}
	if c.interrupted && seen == c.n {
		c.afterOutage.start(reconnectTimeout)
	}
	c.n, c.interrupted, c.differs = seen, false, time.Time{}
	return true
}

func (c *peerCount) isReliable(stable, waited time.Duration) bool {
	switch {
	case c.n == 0:
		return stable >= startDelay || waited >= maxDelay
	case c.isRecovering():
		return c.seen == c.n || waited >= reconnectTimeout
	case c.seen > c.n:
		return stable >= growthDelay || waited >= maxDelay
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
