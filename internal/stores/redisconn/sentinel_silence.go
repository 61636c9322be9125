package redisconn

import (
	"maps"
	"sync"
	"time"
)

// keepSilenceFor is how long after its last question a Sentinel still counts as silent.
const keepSilenceFor = 10 * time.Second

// silences says which Sentinels owe an answer, and since when.
type silences struct {
	mu     sync.Mutex
	byAddr map[string]unanswered
}

type unanswered struct{ firstAsked, lastAsked time.Time }

func (s *silences) asked(addr string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	maps.DeleteFunc(s.byAddr, func(_ string, old unanswered) bool { return now.Sub(old.lastAsked) > keepSilenceFor })
	if s.byAddr == nil {
		s.byAddr = make(map[string]unanswered)
	}
	owed, ok := s.byAddr[addr]
	if !ok {
		owed.firstAsked = now
	}
	owed.lastAsked = now
	s.byAddr[addr] = owed
}

// ended notes how a question has ended. Anything but a timeout ends the silence.
func (s *silences) ended(addr string, err error) {
	if TimedOut(err) {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.byAddr, addr)
}

// allLast reports whether each of the Sentinels has been silent for d.
func (s *silences) allLast(addrs []string, d time.Duration) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, addr := range addrs {
		if owed, ok := s.byAddr[addr]; !ok || time.Since(owed.firstAsked) < d {
			return false
		}
	}
	return true
}
