//go:build linux

package operations

import (
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/interlock-go/lock/test/internal/catalog"
)

func TestMayRunAgain_OnlyLostOrLateLocksAfterAStall(t *testing.T) {
	problem := func(o Outcome) string { return fmt.Sprintf("%s: detail (1 of 1)", o) }
	lost := problem(LocksLost)
	for _, c := range []struct {
		problems []string
		stall    time.Duration
		want     bool
	}{
		{[]string{lost}, minStall, true},
		{[]string{lost, problem(LateLocks), problem(NoNewLocks)}, minStall, true},
		{[]string{lost}, minStall - 1, false},
		{nil, time.Minute, false},
		{[]string{problem(TwoHolders)}, time.Minute, false},
		{[]string{lost, problem(TwoHolders)}, time.Minute, false},
		{[]string{problem(TokensFall), lost}, time.Minute, false},
		{[]string{lost, problem(PeriodsRepeat)}, time.Minute, false},
		{[]string{lost, "goroutines are left after Close:"}, time.Minute, false},
		{[]string{`"locks lost" is declared, and did not occur`}, time.Minute, false},
	} {
		if got := (result{problems: c.problems, stall: c.stall}).mayRunAgain(); got != c.want {
			t.Errorf("%q after a stall of %v: got %v", c.problems, c.stall, got)
		}
	}
}

func TestSchedule_StalledCell_RunsOnceMoreAlone(t *testing.T) {
	var cells []spec
	for _, operation := range operations {
		cells = append(cells, spec{setup: catalog.Named("file"), action: Action{Operation: operation.name}})
	}
	var running, runs atomic.Int32
	schedule(t, cells, func(s spec, started func()) result {
		running.Add(1)
		defer running.Add(-1)
		started()
		if s.action.Operation != Restart {
			time.Sleep(100 * time.Millisecond) // so that a second run which does not wait meets this one
			return result{}
		}
		again := runs.Add(1) > 1
		time.Sleep(20 * time.Millisecond)
		if n := running.Load(); again && n > 1 {
			t.Errorf("the second run is one of %d", n)
		}
		return result{problems: []string{string(LocksLost) + ": detail"}, stall: time.Minute}
	}, func(t *testing.T, s spec, r result) {
		if fails := s.action.Operation == Restart; fails != (r.firstRun != nil) || fails != (len(r.problems) > 0) {
			t.Errorf("the result is %+v", r)
		}
	})
	if runs.Load() != 2 {
		t.Errorf("the cell ran %d times, want 2", runs.Load())
	}
}

func TestStallMeter_CountsOnlyTheTimeSinceACellBegan(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began, probes := time.Now(), 0
		m := startStallMeter(t, func() error {
			if probes++; probes == 1 {
				time.Sleep(5 * time.Second)
			}
			return nil
		})
		time.Sleep(probeInterval + 3*time.Second)
		during, got := time.Now(), []time.Duration{m.longestSince(began)}
		time.Sleep(time.Minute)
		got = append(got, m.longestSince(began), m.longestSince(during), m.longestSince(during.Add(10*time.Second)))
		if want := []time.Duration{3 * time.Second, 5 * time.Second, 2 * time.Second, 0}; !slices.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
	})
}
