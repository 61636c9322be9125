package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
)

// jobFlaw begins each flaw that only the callers of jobs.go can find. A world with another flaw
// has no such callers.
const jobFlaw = "jobs: "

// startJobs gives each Locker two callers of jobs.go.
func (w *world) startJobs(wg *sync.WaitGroup, lockers []lock.Locker, until time.Time) {
	if w.flaw != "" && !strings.HasPrefix(w.flaw, jobFlaw) {
		return
	}
	j := &jobs{history: &w.history, succeeded: make(map[time.Time]bool), fail: func(rule Rule, name, format string, args ...any) {
		w.violatedAt(name, "%s: %s", rule, fmt.Sprintf(format, args...))
	}}
	for i := range 2 * len(lockers) {
		wg.Go(func() {
			alive, cancel := context.WithDeadline(context.Background(), until)
			defer cancel()
			j.call(alive, lockers[i/2], fmt.Sprintf("%d.job%d", i/2, i%2), rand.New(rand.NewPCG(w.seed, uint64(2000+i))))
		})
	}
}

// partition delays all requests of one client for locks, for longer than a TTL at times. It
// begins with a release of the lock that has tickets: another process may resume that meanwhile.
type partition struct{ until time.Time } // under world.mu

func (p *partition) mayBegin(w *world, c *driver.Claim) {
	if c.Name == deployName && c.Op == driver.Free && w.chance(20) {
		d := w.upTo(8 * time.Second)
		w.history.note(deployName, "%s is cut off for %v", c.Owner, d)
		w.mu.Lock()
		defer w.mu.Unlock()
		p.until = later(p.until, time.Now().Add(d))
	}
}

func (p *partition) delay(w *world) {
	w.mu.Lock()
	rest := time.Until(p.until)
	w.mu.Unlock()
	time.Sleep(rest)
}

// overWire lets a request arrive late, twice or never.
func overWire[T any](ctx context.Context, w *world, serve func() (T, error)) (T, error) {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	copies := 1
	if w.chance(5) {
		copies = 2
	}
	return roundTrip(ctx, w, copies, func() (T, error) {
		w.single.Lock()
		defer w.single.Unlock()
		return serve()
	})
}

func (l wire) ReadRecord(ctx context.Context, name string) (int64, error) {
	millis, err := overWire(ctx, l.w, func() (int64, error) { return l.w.server.ReadRecord(context.Background(), name) })
	if l.w.flaw == jobFlaw+"an outage reads as no record" {
		err = nil
	}
	return millis, err
}

func (l wire) RaiseRecord(ctx context.Context, name string, millis int64) error {
	_, err := overWire(ctx, l.w, func() (any, error) {
		if l.w.flaw == jobFlaw+"a late write lowers the record" {
			_ = l.w.server.RemoveRecord(context.Background(), name)
		}
		return nil, l.w.server.RaiseRecord(context.Background(), name, millis)
	})
	if l.w.flaw == jobFlaw+"a write without a reply counts as done" {
		return nil
	}
	return err
}

func (l wire) RemoveRecord(ctx context.Context, name string) error {
	_, err := overWire(ctx, l.w, func() (any, error) { return nil, l.w.server.RemoveRecord(context.Background(), name) })
	return err
}

func (l wire) Detach(ctx context.Context, c *driver.Claim) {
	l.relay(ctx, c, func(c *driver.Claim) {
		if l.w.flaw == jobFlaw+"Detach keeps the lock for half the time" {
			c.TTL /= 2
		}
		l.w.server.Detach(context.Background(), c)
	})
}

func (l wire) Resume(ctx context.Context, c *driver.Claim) {
	l.relay(ctx, c, func(c *driver.Claim) {
		if l.w.server.Resume(context.Background(), c); l.w.flaw == jobFlaw+"Resume finds any lock" {
			c.Answer = driver.Answer{State: driver.Granted}
		}
	})
	if c.State == driver.Unknown && l.w.flaw == jobFlaw+"a Resume without a reply frees the lock" {
		l.w.serve(&driver.Claim{Op: driver.Free, Name: c.Name, ID: c.ID})
	}
}

func (l wire) Namespace() string { return "" }

func (l wire) relay(ctx context.Context, c *driver.Claim, serve func(*driver.Claim)) {
	sent := *c
	answer, err := overWire(ctx, l.w, func() (driver.Answer, error) {
		request := sent
		serve(&request)
		return request.Answer, nil
	})
	if c.Answer = answer; err != nil {
		c.Err = err
	}
}

// TestSimulatorFindsJobFlaws_Long: the rules of jobs.go convict a store that is broken on purpose.
func TestSimulatorFindsJobFlaws_Long(t *testing.T) {
	for flaw, rules := range map[string][]Rule{
		"an outage reads as no record":            {RuleOnce, RuleRecord},
		"a late write lowers the record":          {RuleOnce, RuleRecord},
		"a write without a reply counts as done":  {RuleOnce, RuleRecord},
		"Detach keeps the lock for half the time": {RuleDetached},
		"a Resume without a reply frees the lock": {RuleDetached, RuleOne},
		"Resume finds any lock":                   {RuleTicket, RuleOne},
		"the resume lock lets two in":             {RuleOne},
	} {
		t.Run(flaw, func(t *testing.T) {
			n, w := play(t, memoryStores, jobFlaw+flaw, 0, time.Now().Add(3*time.Minute))
			for _, rule := range rules {
				if strings.HasPrefix(w.broken, string(rule)) {
					t.Logf("history %d: %s", n, w.broken)
					return
				}
			}
			t.Errorf("after %d histories: %q, want one of %q", n, w.broken, rules)
		})
	}
}
