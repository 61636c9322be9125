package conformance

import (
	"sync"
	"time"
)

// stallMeter records when this process did not run for a while. A lock with a short TTL
// is then lost for a good reason, which says nothing about the backend.
type stallMeter struct {
	mu     sync.Mutex
	stalls []stall
	behind time.Duration // what the recent gaps add to the next one
	quit   chan struct{}
}

type stall struct {
	end  time.Time
	long time.Duration
}

// stallLeast is the shortest stall that excuses a failure. Checks that keep their locks
// can bear about twice as much even with the shortest TTL.
const stallLeast = 100 * time.Millisecond

const stallTick = 10 * time.Millisecond

func (m *stallMeter) start() {
	m.quit = make(chan struct{})
	go func() {
		ticker := time.NewTicker(stallTick)
		defer ticker.Stop()
		for last := time.Now(); ; {
			select {
			case <-ticker.C:
			case <-m.quit:
				return
			}
			now := time.Now()
			m.observe(now, now.Sub(last))
			last = now
		}
	}()
}

// observe takes the gap between two ticks. A process that is short of processor time has many short
// gaps in place of a long one, so they add up for as long as it misses more than half of its ticks.
func (m *stallMeter) observe(now time.Time, gap time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	long := m.behind + gap
	m.behind = max(0, long-2*stallTick)
	if long >= stallLeast {
		m.stalls, m.behind = append(m.stalls, stall{now, long}), 0
	}
}

func (m *stallMeter) stop() { close(m.quit) }

// since returns the longest stall that ended after began.
func (m *stallMeter) since(began time.Time) time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	var longest time.Duration
	for _, s := range m.stalls {
		if s.end.After(began) {
			longest = max(longest, s.long)
		}
	}
	return longest
}

// excuses reports whether a check may run again: only timing assertions failed, and the
// process stalled meanwhile.
func (m *stallMeter) excuses(err error, began time.Time) bool {
	return onlyTiming(err) && m.since(began) > 0
}
