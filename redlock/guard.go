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

// guard decides whether a server has a vote. It goes by the server's mark, which names
// the run of the server and the time since which it has kept its data.
type guard struct {
	maxTTL     time.Duration
	quarantine bool

	mu    sync.Mutex
	mark  string         // "" if the server never answered
	until driver.Instant // when its data are old enough for a vote
	last  sample
}

func newGuard(maxTTL time.Duration, quarantine bool) *guard {
	return &guard{maxTTL: maxTTL, quarantine: quarantine}
}

// met stores the mark that a server has now. The quarantine counts by our own clock,
// since the server's may be wrong. Only on first contact must we trust the server's own
// age of the mark. A server that writes each change to disk keeps the time in its mark
// over a restart, and so its vote.
func (g *guard) met(mark string, s sample) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.last = s
	if g.mark == "" || since(g.mark) != since(mark) {
		left := g.maxTTL
		if ms, err := strconv.ParseInt(since(mark), 10, 64); err == nil && g.mark == "" {
			left -= max(s.clock-time.Duration(ms)*time.Millisecond, 0)
		}
		g.until = s.got.Add(left)
	}
	g.mark = mark
}

func since(mark string) string {
	_, since, _ := strings.Cut(mark, " ")
	return strings.TrimSuffix(since, " durable")
}

// vote returns the mark that the server must have to give a lock, or why it has no vote.
func (g *guard) vote() (mark string, err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if left := g.wait(); left > 0 {
		return "", fmt.Errorf("%w: it was started or emptied less than the longest TTL ago, and has no vote for %v more (see quarantine)", driver.ErrUnavailable, left.Round(time.Millisecond))
	}
	return g.mark, nil
}

// has reports whether mark is the last one that the server had.
func (g *guard) has(mark string) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.mark == mark
}

// is reports whether both guards are for the same server, under two addresses.
func (g *guard) is(other *guard) bool {
	mine, _, _ := g.seen()
	theirs, _, _ := other.seen()
	return mine != "" && mine == theirs
}

// wait returns how long the server has to wait for its vote. g.mu is held.
func (g *guard) wait() time.Duration {
	if !g.quarantine || g.mark == "" || g.until.IsZero() {
		return 0
	}
	left := g.until.Left(driver.Now())
	if left <= 0 {
		g.until = driver.Instant{} // the quarantine is over
	}
	return max(left, 0)
}

func (g *guard) sampled(s sample) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.last = s
}

// after returns what the server's clock will show d after now, in ms, or 0 if we have
// never read it.
func (g *guard) after(now driver.Instant, d time.Duration) int64 {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.last.sent.IsZero() {
		return 0
	}
	return (g.last.clock + now.Sub(g.last.sent) + d).Milliseconds()
}

// seen returns the server's run, "" if it never answered, the last sample of its clock,
// and how long it has to wait for its vote.
func (g *guard) seen() (run string, last sample, wait time.Duration) {
	g.mu.Lock()
	defer g.mu.Unlock()
	run, _, _ = strings.Cut(g.mark, " ")
	return run, g.last, g.wait()
}

// quarantineLeft returns how long it takes at least until a majority has a vote.
func (s *store) quarantineLeft() time.Duration {
	waits := make([]time.Duration, len(s.nodes))
	for i, n := range s.nodes {
		_, _, waits[i] = n.guard.seen()
	}
	slices.Sort(waits)
	return waits[s.quorum-1]
}
