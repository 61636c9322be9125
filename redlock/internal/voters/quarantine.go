package voters

import (
	"fmt"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/interlock-go/lock/driver"
)

// Quarantine denies a server its vote for maxTTL after it may have lost its data, so that every lock
// that it has forgotten expires first. It relies on the server's mark, a key that names the run of
// the server process and the time since which it has kept its data. The server's uptime cannot
// replace the mark, because uptime grows when the machine's clock is set forward.
type Quarantine struct {
	maxTTL  time.Duration
	enabled bool

	mu    sync.Mutex
	mark  string         // "" if the server never answered
	until driver.Instant // when its data are old enough for a vote
	last  Sample         // the latest reading of the server's clock
}

func newQuarantine(maxTTL time.Duration, enabled bool) *Quarantine {
	return &Quarantine{maxTTL: maxTTL, enabled: enabled}
}

// observeMark stores the server's current mark, and starts a quarantine if the time in the mark is
// new. The quarantine runs on our clock, since the server's may be wrong. It is shortened by the
// mark's age on the server's clock, but by no more than the time since we last read that clock.
// A server that writes each change to disk keeps the time in its mark over a restart, and so its vote.
func (q *Quarantine) observeMark(mark string, s Sample) {
	q.mu.Lock()
	defer q.mu.Unlock()
	firstContact := q.mark == ""
	if firstContact || since(q.mark) != since(mark) {
		var age time.Duration
		if ms, err := strconv.ParseInt(since(mark), 10, 64); err == nil {
			age = s.Clock - time.Duration(ms)*time.Millisecond
		}
		if !firstContact {
			age = min(age, s.Got.Sub(q.last.Got))
		}
		q.until = s.Got.Add(q.maxTTL - max(age, 0))
	}
	q.mark = mark
	q.last = s
}

// since returns the part of a mark that says since when the server has kept its data, in ms.
func since(mark string) string {
	_, since, _ := strings.Cut(mark, " ")
	return strings.TrimSuffix(since, " durable")
}

// Vote returns the mark that the server must have to grant a lock, or why it has no vote.
func (q *Quarantine) Vote() (mark string, err error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if left := q.wait(); left > 0 {
		return "", fmt.Errorf("%w: server is in quarantine after a start or flush: no vote for another %v",
			driver.ErrUnavailable, left.Round(time.Millisecond))
	}
	return q.mark, nil
}

// Has reports whether mark is the server's last known mark.
func (q *Quarantine) Has(mark string) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.mark == mark
}

// Is reports whether q and other belong to the same server, under two addresses.
func (q *Quarantine) Is(other *Quarantine) bool {
	mine, _, _ := q.Seen()
	theirs, _, _ := other.Seen()
	return mine != "" && mine == theirs
}

// wait returns how long the server has to wait for its vote. q.mu is held.
func (q *Quarantine) wait() time.Duration {
	if !q.enabled || q.mark == "" || q.until.IsZero() {
		return 0
	}
	left := q.until.Left(driver.Now())
	if left <= 0 {
		q.until = driver.Instant{} // the quarantine is over
	}
	return max(left, 0)
}

// ObserveClock stores the latest reading of the server's clock.
func (q *Quarantine) ObserveClock(s Sample) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.last = s
}

// After returns what the server's clock will show d after now, in ms, or 0 if we have
// never read it.
func (q *Quarantine) After(now driver.Instant, d time.Duration) int64 {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.last.Sent.IsZero() {
		return 0
	}
	return (q.last.Clock + now.Sub(q.last.Sent) + d).Milliseconds()
}

// Seen returns the server's run, "" if it never answered, the last Sample of its clock,
// and how long it has to wait for its vote.
func (q *Quarantine) Seen() (run string, last Sample, wait time.Duration) {
	q.mu.Lock()
	defer q.mu.Unlock()
	run, _, _ = strings.Cut(q.mark, " ")
	return run, q.last, q.wait()
}
