package redlock

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/interlock-go/lock/driver"
)

// quarantine denies a server its vote for maxTTL after it may have lost its data, so that every lock
// that it has forgotten expires first. It relies on the server's mark, a key that names the run of
// the server process and the time since which it has kept its data. The server's uptime cannot
// replace the mark, because uptime grows when the machine's clock is set forward.
type quarantine struct {
	maxTTL  time.Duration
	enabled bool

	mu    sync.Mutex
	mark  string         // "" if the server never answered
	until driver.Instant // when its data are old enough for a vote
	last  sample         // the latest reading of the server's clock
}

func newQuarantine(maxTTL time.Duration, enabled bool) *quarantine {
	return &quarantine{maxTTL: maxTTL, enabled: enabled}
}

// observeMark stores the server's current mark, and starts a quarantine if the time in the mark is
// new. The quarantine runs on our clock, since the server's may be wrong. It is shortened by the
// mark's age on the server's clock, but by no more than the time since we last read that clock.
// A server that writes each change to disk keeps the time in its mark over a restart, and so its vote.
func (q *quarantine) observeMark(mark string, s sample) {
	q.mu.Lock()
	defer q.mu.Unlock()
	firstContact := q.mark == ""
	if firstContact || since(q.mark) != since(mark) {
		var age time.Duration
		if ms, err := strconv.ParseInt(since(mark), 10, 64); err == nil {
			age = s.clock - time.Duration(ms)*time.Millisecond
		}
		if !firstContact {
			age = min(age, s.got.Sub(q.last.got))
		}
		q.until = s.got.Add(q.maxTTL - max(age, 0))
	}
	q.mark = mark
	q.last = s
}

// since returns the part of a mark that says since when the server has kept its data, in ms.
func since(mark string) string {
	_, since, _ := strings.Cut(mark, " ")
	return strings.TrimSuffix(since, " durable")
}

// vote returns the mark that the server must have to grant a lock, or why it has no vote.
func (q *quarantine) vote() (mark string, err error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if left := q.wait(); left > 0 {
		return "", fmt.Errorf("%w: server is in quarantine after a start or flush: no vote for another %v",
			driver.ErrUnavailable, left.Round(time.Millisecond))
	}
	return q.mark, nil
}

// has reports whether mark is the server's last known mark.
func (q *quarantine) has(mark string) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.mark == mark
}

// is reports whether q and other belong to the same server, under two addresses.
func (q *quarantine) is(other *quarantine) bool {
	mine, _, _ := q.seen()
	theirs, _, _ := other.seen()
	return mine != "" && mine == theirs
}

// wait returns how long the server has to wait for its vote. q.mu is held.
func (q *quarantine) wait() time.Duration {
	if !q.enabled || q.mark == "" || q.until.IsZero() {
		return 0
	}
	left := q.until.Left(driver.Now())
	if left <= 0 {
		q.until = driver.Instant{} // the quarantine is over
	}
	return max(left, 0)
}

func (q *quarantine) observeClock(s sample) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.last = s
}

// after returns what the server's clock will show d after now, in ms, or 0 if we have
// never read it.
func (q *quarantine) after(now driver.Instant, d time.Duration) int64 {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.last.sent.IsZero() {
		return 0
	}
	return (q.last.clock + now.Sub(q.last.sent) + d).Milliseconds()
}

// seen returns the server's run, "" if it never answered, the last sample of its clock,
// and how long it has to wait for its vote.
func (q *quarantine) seen() (run string, last sample, wait time.Duration) {
	q.mu.Lock()
	defer q.mu.Unlock()
	run, _, _ = strings.Cut(q.mark, " ")
	return run, q.last, q.wait()
}

// quarantineLeft returns how long it takes at least until a majority has a vote.
func (s *store) quarantineLeft() time.Duration {
	waits := make([]time.Duration, len(s.nodes))
	for i, n := range s.nodes {
		_, _, waits[i] = n.quarantine.seen()
	}
	slices.Sort(waits)
	return waits[s.quorum-1]
}
