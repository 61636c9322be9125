package sim

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"math/rand/v2"
	"slices"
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
	j := &jobs{history: &w.history, fail: w.broke}
	for i := range 2 * len(lockers) {
		wg.Go(func() {
			alive, cancel := context.WithDeadline(context.Background(), until)
			defer cancel()
			j.call(alive, lockers[i/2], fmt.Sprintf("%d.job%d", i/2, i%2), rand.New(rand.NewPCG(w.seed, uint64(2000+i))))
		})
	}
}

// partition delays all requests of one client, for longer than a TTL at times.
type partition struct{ until time.Time } // under world.mu

// mayBegin is for a release of the lock that has tickets: another process may resume that meanwhile.
func (p *partition) mayBegin(w *world, name, who string) {
	if name == deployName && w.chance(15) {
		d := w.upTo(8 * time.Second)
		w.history.note(deployName, "%s is cut off for %v", who, d)
		p.begin(w, d)
	}
}

func (p *partition) begin(w *world, d time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	p.until = later(p.until, time.Now().Add(d))
}

func (p *partition) delay(w *world) {
	w.mu.Lock()
	rest := time.Until(p.until)
	w.mu.Unlock()
	time.Sleep(rest)
}

// overWire lets a request arrive late, twice or never.
func overWire[T any](ctx context.Context, l wire, serve func() (T, error)) (T, error) {
	w := l.w
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	copies := 1
	if w.chance(5) {
		copies = 2
	}
	return roundTrip(ctx, w, copies, func() (T, error) {
		l.cut.delay(w)
		w.single.Lock()
		defer w.single.Unlock()
		return serve()
	})
}

func (l wire) ReadRecord(ctx context.Context, name string) (int64, error) {
	millis, err := overWire(ctx, l, func() (int64, error) { return l.w.server.ReadRecord(context.Background(), name) })
	if l.w.flaw == jobFlaw+"an outage reads as no record" {
		err = nil
	}
	return millis, err
}

func (l wire) RaiseRecord(ctx context.Context, name string, millis int64) error {
	raise := func() (any, error) {
		if l.w.flaw == jobFlaw+"a late write lowers the record" {
			_ = l.w.server.RemoveRecord(context.Background(), name)
		}
		return nil, l.w.server.RaiseRecord(context.Background(), name, millis)
	}
	if l.w.chance(20) { // a copy arrives some periods later
		time.AfterFunc(l.w.upTo(5*periodLength), func() { overWire(context.Background(), l, raise) })
	}
	_, err := overWire(ctx, l, raise)
	if l.w.flaw == jobFlaw+"a write without a reply counts as done" {
		return nil
	}
	return err
}

func (l wire) RemoveRecord(ctx context.Context, name string) error {
	_, err := overWire(ctx, l, func() (any, error) { return nil, l.w.server.RemoveRecord(context.Background(), name) })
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
		c.Lost = func(error) {} // the server cannot call a client
		if l.w.server.Resume(context.Background(), c); l.w.flaw == jobFlaw+"Resume finds any lock" {
			c.Answer = driver.Answer{State: driver.Granted}
		}
	})
	if c.State == driver.Unknown && l.w.flaw == jobFlaw+"a Resume without a reply frees the lock" {
		l.w.serve(&driver.Claim{Op: driver.Free, Name: c.Name, ID: c.ID})
	}
}

func (l wire) Namespace() string { return "" }

func (l wire) Inspect(ctx context.Context, name string) ([]driver.Entry, error) {
	return overWire(ctx, l, func() ([]driver.Entry, error) { return l.w.server.Inspect(context.Background(), name) })
}

func (l wire) List(ctx context.Context, prefix string) iter.Seq2[driver.Entry, error] {
	return l.w.server.List(ctx, prefix)
}

func (l wire) Revoke(ctx context.Context, e driver.Entry) error {
	l.cut.mayBegin(l.w, e.Name, "a client")
	refusal, err := overWire(ctx, l, func() (error, error) { return l.w.server.Revoke(context.Background(), e), nil })
	return cmp.Or(err, refusal)
}

func (l wire) relay(ctx context.Context, c *driver.Claim, serve func(*driver.Claim)) {
	sent := *c
	answer, err := overWire(ctx, l, func() (driver.Answer, error) {
		request := sent
		serve(&request)
		return request.Answer, nil
	})
	if c.Answer = answer; err != nil {
		c.Err = err
	}
}

// onlyJobs is a world whose clients have no other callers than those of jobs.go.
func onlyJobs(w *World) {
	for range 3 {
		w.open().employ(0)
	}
	defer time.AfterFunc(w.o.For, w.end).Stop()
	w.storm()
}

// TestRedisJobMutants_Long runs jobs on the real scripts, which must keep all rules, and on a
// mutant, which must break one of those given.
func TestRedisJobMutants_Long(t *testing.T) {
	stuck := Mutant{"and newScheduled > scheduled then", "and scheduled == 0 then"}
	for name, c := range map[string]struct {
		servers int
		mutant  Mutant
		rules   []Rule
	}{
		"Redis keeps the first record":   {1, stuck, []Rule{RuleOnce, RuleRecord}},
		"Redlock keeps the first record": {3, stuck, []Rule{RuleOnce, RuleRecord}},
		"Redis caps a renewal":           {1, Mutant{"math.max(tonumber(ARGV[2 * i]),", "math.max(4000,"}, []Rule{RuleDetached}},
		"Redlock caps a renewal":         {3, Mutant{"lock, math.max(ttl, left))", "lock, math.max(4000,left))"}, []Rule{RuleDetached}},
	} {
		t.Run(name, func(t *testing.T) {
			o := Options{For: 30 * time.Second, Lines: 60, Servers: c.servers, Faults: []Fault{Silence, Cut, Pause}, Jobs: true}
			if r := runScript(t, 2, o, onlyJobs); r.Failure != nil {
				t.Error(r.Failure)
			}
			o.Mutant, o.For = c.mutant, 20*time.Minute // it ends with the first broken rule
			if r := runScript(t, 2, o, onlyJobs); r.Failure == nil || !slices.Contains(c.rules, r.Failure.Rule) {
				t.Errorf("the mutant must break one of %q, got: %v", c.rules, r.Failure)
			}
		})
	}
}
