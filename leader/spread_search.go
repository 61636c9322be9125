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

// search decides in which order and batches a process tries names. No store tells which names are
// free, so a pass tries them all, in random order. After a change it does so at full speed.
type search struct {
	lost map[string]bool // the names whose locks this process has lost; they are tried first

	changesUntil time.Time // names may become free until then
	covered      time.Time // when the last complete pass began
	repeatAt     time.Time // when to begin a fast pass, after a slow pass has found a free name
	due          time.Time // when the next batch of a fast pass is due
	pause        backoff.Exponential

	restarted, lastBatch, lastTake, lastPass time.Time

	failures int // the number of failed batches since the restart
	pass
}

// pass is one try of each name.
type pass struct {
	began        time.Time
	queue        []string // the names that are not tried yet
	tried, found int
	lastFind     int  // the value of tried when a name was last found
	failed       bool // a try has failed, so another pass must follow
}

// restart searches at once for names that may have become free, or may do so within d.
func (s *search) restart(d time.Duration) {
	s.prolong(d)
	s.restarted = time.Now()
	s.due = time.Now()
	s.failures = 0
	s.tried, s.found, s.lastFind = 0, 0, 0
	s.pause = backoff.Exponential{Min: minPassPause, Max: maxPassPause}
}

// prolong keeps the search fast for at least d. It abandons a slow pass.
func (s *search) prolong(d time.Duration) {
	if !s.isFast() {
		s.queue = nil
		s.lastPass = time.Time{}
		s.pause.Reset()
	}
	s.changesUntil = later(s.changesUntil, time.Now().Add(d))
}

func (s *search) expectsChanges() bool { return time.Now().Before(s.changesUntil) }

// isFast reports whether a name may have become free since the last complete pass began.
func (s *search) isFast() bool { return !s.covered.After(s.changesUntil) }

func (s *search) addLost(name string) {
	if s.lost == nil {
		s.lost = make(map[string]bool)
	}
	s.lost[name] = true
	s.queue = nil
}

// beginPass queues names in random order, with the lost names first.
func (s *search) beginPass(names []string) {
	var lost, others []string
	for _, name := range shuffled(names) {
		if s.lost[name] {
			lost = append(lost, name)
		} else {
			others = append(others, name)
		}
	}
	s.pass = pass{began: time.Now(), queue: append(lost, others...)}
}

// batch returns the next names to try. It is so small that it seldom finds more than are missing:
// the surplus would be given back after others had seen it held.
func (s *search) batch(missing, held int) []string {
	n := max(minBatch, held/5)
	if s.isFast() && missing > 0 {
		triesPerName := min(maxBatch, s.tried/(2*s.found+1)) // about half of what a find has cost so far
		n = max(missing, missing*triesPerName, s.tried-s.lastFind)
	}
	n = min(n, s.largestBatch(), len(s.queue))
	batch := s.queue[:n]
	s.queue = s.queue[n:]
	s.tried += n
	return batch
}

// largestBatch halves with each failure, since a store near a limit may still serve a smaller batch.
func (s *search) largestBatch() int { return max(minBatch, maxBatch>>s.failures) }

// record stores the result of a batch, and schedules the next batch.
func (s *search) record(taken int, failed bool) {
	s.lastBatch = time.Now()
	if taken > 0 { // more may follow
		s.found += taken
		s.lastFind = s.tried
		s.lastTake = time.Now()
		s.changesUntil = later(s.changesUntil, time.Now().Add(settleTime))
		s.pause.Reset()
	}
	if failed {
		s.failed = true
		s.failures++
	}
	if len(s.queue) == 0 {
		s.lastPass = time.Now()
		s.due = time.Now().Add(s.pause.Next())
		if !s.failed {
			s.covered = s.began
		}
	}
	if failed && taken == 0 {
		s.due = time.Now().Add(pollInterval)
	}
}

// shuffled reorders names in place.
func shuffled(names []string) []string {
	newRand().Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
	return names
}

// newRand is seeded through package backoff, whose source the simulator controls.
func newRand() *rand.Rand {
	return rand.New(rand.NewPCG(uint64(backoff.Jitter(math.MaxInt64)), 0))
}
