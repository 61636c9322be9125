package sim

import (
	"fmt"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/base/backoff"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

const uptimeWindow = 10 * time.Minute

var (
	pausesOfOneSecond  = backoff.Exponential{Min: time.Second, Max: time.Second}
	pausesOfKubernetes = backoff.Exponential{Min: 10 * time.Second, Max: 5 * time.Minute}
)

func TestSpread_SickProcess_NamesRunMostOfTheTime(t *testing.T) {
	expect.Slow(t)
	cases := crashLoops(5 * time.Second)
	cases["bad host"] = func(g *spreadGroup) { g.join().failing.begin(uptimeWindow) }
	expectUptime(t, cases)
}

func TestSpread_SickProcess_NamesRunMostOfTheTime_Long(t *testing.T) {
	expect.Slow(t)
	cases := crashLoops(300*time.Millisecond, 1400*time.Millisecond, 2*time.Second, 3*time.Second, 20*time.Second, time.Minute, 4*time.Minute)
	cases["clean exits after 5s"] = func(g *spreadGroup) { // Spread takes 2 s of each pause to return
		g.restartLoop(g.leave, 5*time.Second, backoff.Exponential{Min: 3 * time.Second, Max: 3 * time.Second})
	}
	expectUptime(t, cases)
}

func crashLoops(lives ...time.Duration) map[string]func(*spreadGroup) {
	cases := make(map[string]func(*spreadGroup))
	for _, life := range lives {
		cases[fmt.Sprint("crashes after ", life, ", pauses of 1s")] = func(g *spreadGroup) { g.restartLoop(g.kill, life, pausesOfOneSecond) }
		cases[fmt.Sprint("crashes after ", life, ", pauses of Kubernetes")] = func(g *spreadGroup) { g.restartLoop(g.kill, life, pausesOfKubernetes) }
	}
	return cases
}

// expectUptime gives three healthy processes 60 names, and adds a sick one for ten minutes.
func expectUptime(t *testing.T, cases map[string]func(*spreadGroup)) {
	for name, sicken := range cases {
		t.Run(name, func(t *testing.T) {
			w := play(t, func(w *world, t *testing.T) {
				g := newSpreadGroup(w, t)
				defer g.stop()
				g.ttl, g.stopWithin, g.mayOverlap, g.list = lock.DefaultTTL, 5*time.Second, false, shards(0, 60)
				for range 3 {
					g.join()
				}
				g.expectSettled("the start", evenWithin)
				measured := make(chan float64)
				go func() { measured <- g.meanRunning(uptimeWindow) }()
				sicken(g)
				share := <-measured / float64(len(g.list))
				t.Logf("names ran for %.1f %% of the time", 100*share)
				if share < 0.95 {
					t.Error("that is below 95 %")
				}
				time.Sleep(g.expiry() + evenWithin) // for the locks of the dead
			}, memoryStores, "", 1)
			if w.broken != "" {
				t.Errorf("%s\n%s", w.broken, w.told)
			}
		})
	}
}

func (g *spreadGroup) restartLoop(end func(*process), life time.Duration, pause backoff.Exponential) {
	for until := time.Now().Add(uptimeWindow); time.Now().Before(until); time.Sleep(min(pause.NextLimit(), time.Until(until))) {
		p := g.join()
		time.Sleep(life)
		end(p)
	}
}

// meanRunning samples for d how many names run in healthy processes.
func (g *spreadGroup) meanRunning(d time.Duration) float64 {
	const interval = 100 * time.Millisecond
	sum := 0
	for range d / interval {
		time.Sleep(interval)
		sum += len(g.terms.where(func(t *term) bool { return t.ctx.Err() == nil && t.p.failing.left() <= 0 }))
	}
	return float64(sum) / float64(d/interval)
}
