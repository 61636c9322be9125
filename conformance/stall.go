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
	quit   chan struct{}
}

type stall struct {
	end  time.Time
	long time.Duration
}

// stallLeast is the shortest stall that excuses a failure. Checks that keep their locks
// can bear about twice as much even with the shortest TTL.
const stallLeast = 100 * time.Millisecond

func (m *stallMeter) start() {
	m.quit = make(chan struct{})
	go func() {
		const tick = 10 * time.Millisecond
		ticker := time.NewTicker(tick)
		defer ticker.Stop()
		for last := time.Now(); ; {
			select {
			case <-ticker.C:
			case <-m.quit:
				return
			}
			now := time.Now()
			if long := now.Sub(last); long >= stallLeast {
				m.mu.Lock()
				m.stalls = append(m.stalls, stall{now, long})
				m.mu.Unlock()
			}
			last = now
		}
	}()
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
