package leader

import (
	"math"
	"math/rand/v2"
	"time"

	"github.com/interlock-go/lock/internal/base/backoff"
)

const (
	maxBatch = 128
	minBatch = 8
	// The pause between two passes grows while they find nothing.
	minPassPause = 200 * time.Millisecond
	maxPassPause = 2 * time.Second
)

// search decides which names a process tries while it has too few, and when. No store tells which
// names are free, so a pass tries them all, in random order. After a change it does so at full
// speed. Later it slows down: the missing names may stay with a process that has another list.
type search struct {
	lost map[string]bool // names that this process had, which come first

	fastUntil time.Time
	due       time.Time // of the next batch
	pause     backoff.Exponential

	failures int // of batches since the restart
	pass
}

// pass is one try of each name.
type pass struct {
	queue        []string // the rest
	tried, found int
	lastFind     int  // tried, when a name was last found
	fast         bool // it began at full speed, and so it ends
	failed       bool // a try has failed, so another pass must follow
}

// restart begins a pass at once, and keeps the search fast for d.
func (s *search) restart(d time.Duration) {
	s.queue, s.due, s.failures = nil, time.Now(), 0
	s.speedUp(d)
}

func (s *search) speedUp(d time.Duration) {
	s.fastUntil = time.Now().Add(d)
	s.pause = backoff.Exponential{Min: minPassPause, Max: maxPassPause}
}

func (s *search) isFast() bool { return time.Now().Before(s.fastUntil) || s.fast && len(s.queue) > 0 }

func (s *search) addLost(name string) {
	if s.lost == nil {
		s.lost = make(map[string]bool)
	}
	s.lost[name] = true
}

// beginPass queues those of names that were lost, and then the others unless onlyLost is set.
func (s *search) beginPass(names []string, onlyLost bool) {
	var lost, others []string
	for _, i := range newRand().Perm(len(names)) {
		if s.lost[names[i]] {
			lost = append(lost, names[i])
		} else if !onlyLost {
			others = append(others, names[i])
		}
	}
	if onlyLost {
		s.pause.Reset()
	}
	s.pass = pass{queue: append(lost, others...), fast: s.isFast()}
}

// batch returns the next names to try. It is so small that it seldom finds more than are missing:
// the surplus would be given back after others had seen it held.
func (s *search) batch(missing, held int) []string {
	n := max(minBatch, held/5)
	if s.isFast() {
		n = max(missing, missing*min(maxBatch, s.tried/(2*s.found+1)), s.tried-s.lastFind)
	}
	n = min(n, max(minBatch, maxBatch>>s.failures), len(s.queue)) // a store near a limit may still serve fewer
	batch := s.queue[:n]
	s.queue, s.tried = s.queue[n:], s.tried+n
	return batch
}

// record takes the result of a batch, and sets the time of the next. A slow one follows the
// next count.
func (s *search) record(found []string, failed bool, nextCount time.Time) {
	for _, name := range found {
		delete(s.lost, name)
	}
	if len(found) > 0 {
		s.found, s.lastFind = s.found+len(found), s.tried
	}
	if failed {
		s.failed = true
		s.failures++
	}
	if next := time.Now().Add(2 * maxPassPause); s.fast && s.failed && next.After(s.fastUntil) {
		s.fastUntil = next
	}
	switch {
	case !s.isFast() || failed && len(found) == 0:
		s.due = nextCount
	case len(s.queue) == 0:
		s.due = time.Now().Add(s.pause.Next())
	}
}

// newRand is seeded through package backoff, whose source the simulator controls.
func newRand() *rand.Rand {
	return rand.New(rand.NewPCG(uint64(backoff.Jitter(math.MaxInt64)), 0))
}
