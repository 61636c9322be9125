//go:build linux

package operations

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

// minStall is the shortest stall that may explain a lost or late lock. The cells' own load
// causes shorter ones.
const minStall = 2 * time.Second

// mayRunAgain reports whether a stall of the machine may explain all of a cell's problems.
func (r result) mayRunAgain() bool {
	hasOtherProblem := slices.ContainsFunc(r.problems, func(problem string) bool {
		outcome, _, _ := strings.Cut(problem, ": ")
		return !slices.Contains([]Outcome{LocksLost, NoNewLocks, LateLocks, OthersSuffer}, Outcome(outcome))
	})
	return len(r.problems) > 0 && !hasOtherProblem && r.stall >= minStall
}

// stallMeter times a probe that sleeps and then syncs a file, and so waits for a processor and for
// the disk. It runs in the parent of the cells, where no code under test can delay it.
type stallMeter struct {
	mu        sync.Mutex
	lastProbe time.Time // when it ended
	probes    []probe
}

type probe struct {
	end   time.Time
	stall time.Duration
}

const probeInterval = 250 * time.Millisecond

// watchStalls measures until the test ends.
func watchStalls(t *testing.T) *stallMeter {
	file, err := os.Create(filepath.Join(t.TempDir(), "probe"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { file.Close() })
	return startStallMeter(t, func() error {
		_, err := file.WriteAt([]byte{0}, 0)
		return errors.Join(err, file.Sync())
	})
}

func startStallMeter(t *testing.T, syncFile func() error) *stallMeter {
	m := &stallMeter{lastProbe: time.Now()}
	var probing sync.WaitGroup
	t.Cleanup(probing.Wait)
	probing.Go(func() {
		for t.Context().Err() == nil {
			time.Sleep(probeInterval)
			if err := syncFile(); err != nil {
				t.Error(err)
				return
			}
			m.mu.Lock()
			m.probes, m.lastProbe = append(m.probes, probe{time.Now(), m.overdue()}), time.Now()
			m.mu.Unlock()
		}
	})
	return m
}

func (m *stallMeter) overdue() time.Duration { return max(0, time.Since(m.lastProbe)-probeInterval) }

// longestSince counts only the part of a stall that came after began, also of one that still lasts.
func (m *stallMeter) longestSince(began time.Time) time.Duration {
	return m.longestBetween(began, time.Now())
}

// longestBetween counts only the part of a stall that came between two times.
func (m *stallMeter) longestBetween(began, ended time.Time) (longest time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, p := range append(slices.Clip(m.probes), probe{time.Now(), m.overdue()}) {
		stallBegan := p.end.Add(-p.stall)
		longest = max(longest, min(p.stall, p.end.Sub(began), ended.Sub(stallBegan), ended.Sub(began)))
	}
	return longest
}
