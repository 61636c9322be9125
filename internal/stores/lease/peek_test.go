package lease

import (
	"context"
	"errors"
	"maps"
	"strconv"
	"testing"
	"time"

	"github.com/interlock-go/lock/driver"
)

// peeked is storage whose next peek shows the records in stale, if that is not nil.
type peeked struct {
	current, stale map[string]Snapshot
	reads, writes  int
}

func lookUp(records map[string]Snapshot, keys []string) []Snapshot {
	s := records[keys[0]]
	s.Now = time.Now()
	return []Snapshot{s}
}

func (p *peeked) Peek(_ context.Context, keys []string) ([]Snapshot, error) {
	records := p.current
	if p.stale != nil {
		records, p.stale = p.stale, nil
	}
	return lookUp(records, keys), nil
}

func (p *peeked) Read(_ context.Context, keys []string) ([]Snapshot, error) {
	p.reads++
	return lookUp(p.current, keys), nil
}

func (p *peeked) Write(_ context.Context, changes []Change) ([]Receipt, error) {
	c := changes[0]
	if p.current[c.Key].Version != c.Version {
		return nil, ErrConflict
	}
	p.writes++
	p.current[c.Key] = Snapshot{Data: c.Data, Version: strconv.Itoa(p.writes)}
	return []Receipt{{Version: strconv.Itoa(p.writes)}}, nil
}

func (*peeked) Close() error { return nil }

func TestPeeker_OnlyQueuedNeedsNoProof(t *testing.T) {
	p := &peeked{current: map[string]Snapshot{}}
	s := New(p, Config{})
	ask := func(what string, c *driver.Claim, op driver.Op, want driver.State, reads int) {
		t.Helper()
		c.Op, c.Name, c.TTL, c.Sent, p.reads = op, "a", time.Hour, driver.Now(), 0
		if s.Do(t.Context(), []*driver.Claim{c}); c.State != want || c.Err != nil || p.reads != reads {
			t.Errorf("%s: %+v after %d reads, want state %d after %d", what, c.Answer, p.reads, want, reads)
		}
	}
	holder, waiter := &driver.Claim{ID: "holder"}, &driver.Claim{ID: "waiter", Queue: true}
	ask("a free lock", holder, driver.Take, driver.Granted, 0)
	held := maps.Clone(p.current)
	ask("a held lock", &driver.Claim{ID: "other"}, driver.Take, driver.Held, 1)
	ask("joining the queue", waiter, driver.Take, driver.Queued, 0)
	ask("a poll", waiter, driver.Take, driver.Queued, 0)
	ask("leaving the queue", waiter, driver.Free, driver.Gone, 0)
	p.stale, holder.Data = map[string]Snapshot{}, nil
	ask("a renewal whose peek lacks the lock", holder, driver.Renew, driver.Granted, 1)
	ask("a release", holder, driver.Free, driver.Gone, 0)
	p.stale = held
	if err := s.Revoke(t.Context(), driver.Entry{Name: "a", ID: holder.ID}); !errors.Is(err, driver.ErrTaken) || p.stale == nil {
		t.Errorf("revoking a released lock: %v; want ErrTaken without a peek", err)
	}
	ask("a free lock whose peek shows a holder", &driver.Claim{ID: "next"}, driver.Take, driver.Granted, 1)
}
