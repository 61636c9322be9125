package sim

import (
	"fmt"
	"testing"
	"time"

	"github.com/interlock-go/lock"
)

func TestRedlock_OneServerIsLost_LocksAreKept(t *testing.T) {
	for name, c := range map[string]struct {
		servers int
		script  func(*World) lock.Handles
	}{
		"rolling restart":            {3, lockDuringRollingRestart},
		"just released, far servers": {5, relockWithFarServers},
		"bare majority, ten waiters": {3, loseServerBesideWaiters},
	} {
		t.Run(name, func(t *testing.T) {
			for seed := range uint64(3) {
				r := runScript(t, seed, Options{Servers: c.servers, Lines: 40}, func(w *World) {
					held := c.script(w)
					time.Sleep(maxTTL)
					for _, h := range held {
						if err := h.Err(); err != nil {
							w.fail(RuleKeep, h.Name(), "%v", err)
						}
					}
				})
				if r.Failure != nil {
					t.Error(r.Failure)
				}
			}
		})
	}
}

// lockDuringRollingRestart follows the steps of docs/backends/redlock.md.
func lockDuringRollingRestart(w *World) (held lock.Handles) {
	c := w.open()
	for _, s := range w.servers {
		s.crash(time.Now(), true)
		for end := time.Now().Add(maxTTL + 5*time.Second); time.Now().Before(end); time.Sleep(time.Second) {
			held = append(held, c.acquireName(fmt.Sprint("n", len(held)), time.Second))
		}
	}
	return held
}

// relockWithFarServers takes locks before their last release has reached two of the servers. The
// refusals of those come after the round has ended.
func relockWithFarServers(w *World) (held lock.Handles) {
	previous, next := w.open(), w.open()
	for i := 3; i < 5; i++ {
		previous.links[i].lengthen(20 * time.Millisecond)
		next.links[i].lengthen(2 * time.Millisecond)
	}
	for i := range 10 {
		name := fmt.Sprint("n", i)
		h := previous.acquireName(name, time.Second)
		time.Sleep(100 * time.Millisecond)
		_ = h.Release(w.over)
		held = append(held, next.acquireName(name, time.Second))
	}
	time.Sleep(time.Second)
	w.servers[0].crash(time.Now(), true)
	return held
}

func (l *link) lengthen(d time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.extra += d
}

// loseServerBesideWaiters frees the third server only after the holder's first copies have failed.
func loseServerBesideWaiters(w *World) lock.Handles {
	_ = w.servers[2].now().Set(keyOf("a"), "PREVIOUS 1-1 previous")
	h := w.open().acquire(time.Second)
	for range 10 {
		c := w.open()
		w.callers.Go(func() { _, _ = c.locker.Acquire(w.over, "a", lock.Owner(c.name)) })
	}
	time.Sleep(3 * time.Second)
	w.servers[0].crash(time.Now().Add(2*maxTTL), true)
	w.servers[2].now().Del(keyOf("a"))
	return lock.Handles{h}
}
