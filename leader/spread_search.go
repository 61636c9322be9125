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
	lost map[string]bool // names that this process had, which come first

	changesUntil time.Time // names may become free until then
	covered      time.Time // when the last complete pass began
	repeatAt     time.Time // of a fast pass, after a slow one has found a free name
	due          time.Time // of the next fast batch
	pause        backoff.Exponential

	restarted, lastBatch, lastTake, lastPass time.Time

	failures int // of batches since the restart
	pass
}

// pass is one try of each name.
type pass struct {
	began        time.Time
	queue        []string // the rest
	tried, found int
	lastFind     int  // tried, when a name was last found
	failed       bool // a try has failed, so another pass must follow
}

// restart is for names that may have become free, or may do so within d.
func (s *search) restart(d time.Duration) {
	s.prolong(d)
	s.restarted, s.due, s.failures = time.Now(), time.Now(), 0
	s.tried, s.found, s.lastFind = 0, 0, 0
	s.pause = backoff.Exponential{Min: minPassPause, Max: maxPassPause}
}

func (s *search) prolong(d time.Duration) {
	if !s.isFast() {
		s.queue, s.lastPass = nil, time.Time{}
		s.pause.Reset()
	}
	s.changesUntil = later(s.changesUntil, time.Now().Add(d))
}

func (s *search) isRecent() bool { return time.Now().Before(s.changesUntil) }

func (s *search) isFast() bool { return !s.covered.After(s.changesUntil) }

func (s *search) addLost(name string) {
	if s.lost == nil {
		s.lost = make(map[string]bool)
	}
	s.lost[name], s.queue = true, nil
}

// beginPass queues those of names that were lost, and then the others.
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
		n = max(missing, missing*min(maxBatch, s.tried/(2*s.found+1)), s.tried-s.lastFind)
	}
	n = min(n, s.largestBatch(), len(s.queue))
	batch := s.queue[:n]
	s.queue, s.tried = s.queue[n:], s.tried+n
	return batch
}

// largestBatch shrinks after failures, since a store near a limit may still serve fewer.
func (s *search) largestBatch() int { return max(minBatch, maxBatch>>s.failures) }

// record takes the result of a batch.
func (s *search) record(taken int, failed bool) {
	s.lastBatch = time.Now()
	if taken > 0 { // more may follow
		s.found, s.lastFind, s.lastTake = s.found+taken, s.tried, time.Now()
		s.changesUntil = later(s.changesUntil, time.Now().Add(settleTime))
		s.pause.Reset()
	}
	if failed {
		s.failed = true
		s.failures++
	}
	if len(s.queue) == 0 {
		s.lastPass, s.due = time.Now(), time.Now().Add(s.pause.Next())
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
