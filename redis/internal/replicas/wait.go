package replicas

import "time"

const (
	// WaitTimeout is that of WAIT. An idle server ends it up to 100 ms late.
	WaitTimeout = 100 * time.Millisecond
	slowWait    = 25 * time.Millisecond // a longer WAIT for several replicas is a miss too

	// A replica is left out after maxMisses in a row that took maxStall. If it misses again when that
	// ends, it is left out for twice as long.
	maxMisses  = 3
	maxStall   = 500 * time.Millisecond
	minLeftOut = time.Second
	maxLeftOut = time.Minute
)

// slowReplicas says how many replicas WAIT asks for. WAIT cannot name them, so it leaves out the slowest.
type slowReplicas struct {
	misses    int // in a row
	firstMiss time.Time

	waitLimit    int // how many replicas WAIT asks for until leftOutUntil
	leftOutUntil time.Time
	leftOutFor   time.Duration // the length of that period; 0 once all replicas have confirmed again
}

func (s *slowReplicas) waitFor(responsive int, now time.Time) int {
	if now.Before(s.leftOutUntil) {
		return min(responsive, s.waitLimit)
	}
	return responsive
}

// observe notes how many replicas have confirmed a write, and reports whether it counts.
func (s *slowReplicas) observe(p *Plan, confirmed int, now time.Time) bool {
	switch {
	case confirmed < p.WaitFor:
		s.miss(p, confirmed, now)
	case p.WaitFor > 1 && now.Sub(p.sent) > slowWait:
		s.miss(p, p.WaitFor-1, now)
	case p.WaitFor == p.responsive:
		s.misses = 0
		s.leftOutFor = 0
	default:
		s.misses = 0
	}
	restIsLeftOut := now.Before(s.leftOutUntil) && confirmed >= s.waitLimit
	return confirmed >= p.WaitFor || restIsLeftOut
}

// miss notes a WAIT that only so many replicas have confirmed in time.
func (s *slowReplicas) miss(p *Plan, inTime int, now time.Time) {
	if inTime >= s.waitFor(p.responsive, now) { // a concurrent call has dealt with it
		return
	}
	if s.misses++; s.misses == 1 {
		s.firstMiss = p.sent
	}
	keepsMissing := s.misses >= maxMisses && now.Sub(s.firstMiss) >= maxStall
	stillSlow := s.leftOutFor > 0 && p.WaitFor == p.responsive
	if keepsMissing || stillSlow {
		s.leaveOut(inTime, min(max(2*s.leftOutFor, minLeftOut), maxLeftOut), now)
	}
}

// leaveOut makes WAIT ask for at most limit replicas, for the time d.
func (s *slowReplicas) leaveOut(limit int, d time.Duration, now time.Time) {
	*s = slowReplicas{waitLimit: limit, leftOutFor: d, leftOutUntil: now.Add(d)}
}
