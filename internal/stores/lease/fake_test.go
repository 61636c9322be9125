package lease

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
)

const (
	lockName = "name"
	lockKey  = "interlock/name"
	ttl      = 30 * time.Second

	// Times in Unix milliseconds.
	began = 946_684_800_000 // when a synctest bubble starts
	later = began + 30_000
)

// storage is a Backend in virtual time, for one call at a time.
type storage struct {
	t        *testing.T
	config   Config
	records  map[string]Snapshot
	revision int64
	sent     []Change

	tellsTime  bool // receipts have Now
	replyDelay time.Duration
	staleRead  *Snapshot // answers the next read
	faults     []fault   // each takes the place of one write
}

type fault func(Change) (Receipt, error)

func conflict(Change) (Receipt, error) { return Receipt{}, nil }

func loseRequest(Change) (Receipt, error) { return Receipt{}, driver.ErrUnavailable }

func (s *storage) loseReply(c Change) (Receipt, error) {
	s.apply(c)
	return Receipt{}, driver.ErrUnavailable
}

func withStorage(t *testing.T, config Config, test func(*testing.T, *storage)) {
	virtualtime.Test(t, func(t *testing.T) { test(t, &storage{t: t, config: config, records: map[string]Snapshot{}}) })
}

// runCase is withStorage in a subtest.
func runCase(t *testing.T, name string, config Config, test func(*testing.T, *storage)) {
	t.Run(name, func(t *testing.T) { withStorage(t, config, test) })
}

// inBothModes runs a test with and without patches.
func inBothModes(t *testing.T, test func(*testing.T, *storage)) {
	runCase(t, "swaps", Config{}, test)
	runCase(t, "patches", Config{Patches: true}, test)
}

func (s *storage) now() time.Time { return time.Now().Truncate(s.config.Resolution) }

func (s *storage) Read(_ context.Context, keys []string) (snapshots []Snapshot, _ error) {
	for _, key := range keys {
		snapshot := s.records[key]
		if s.staleRead != nil {
			snapshot, s.staleRead = *s.staleRead, nil
		}
		snapshot.Now = s.now()
		snapshots = append(snapshots, snapshot)
	}
	time.Sleep(s.replyDelay)
	return snapshots, nil
}

func (s *storage) Write(_ context.Context, changes []Change) (receipts []Receipt, _ error) {
	for _, c := range changes {
		if s.sent = append(s.sent, c); len(s.faults) == 0 {
			receipts = append(receipts, s.apply(c))
			continue
		}
		write := s.faults[0]
		s.faults = s.faults[1:]
		receipt, err := write(c)
		if err != nil {
			return nil, err
		}
		receipts = append(receipts, receipt)
	}
	time.Sleep(s.replyDelay)
	return receipts, nil
}

func (*storage) Close() error { return nil }

func (s *storage) accepts(c Change) bool {
	old, exists := s.records[c.Key]
	if c.Patch == nil {
		return old.Version == c.Version || !exists && s.config.Recreates
	}
	return exists && !slices.ContainsFunc(c.Patch.Conditions, func(condition Condition) bool {
		n := strings.Count(old.Data, condition.Text)
		return n < condition.Min || n > condition.Max
	})
}

func (s *storage) apply(c Change) (receipt Receipt) {
	if !s.accepts(c) {
		return receipt
	}
	if c.Patch != nil {
		c.Data = s.records[c.Key].Data
		for _, r := range c.Patch.Replacements {
			c.Data = strings.ReplaceAll(c.Data, r.Old, r.New)
		}
	}
	if s.put(c.Key, c.Data); s.tellsTime {
		receipt.Now = s.now()
	}
	receipt.Version = s.records[c.Key].Version
	return receipt
}

func (s *storage) put(key, data string) {
	s.revision++
	snapshot := Snapshot{Data: data, Version: strconv.FormatInt(s.revision, 10)}
	if !s.config.ClockFloor {
		snapshot.Floor = s.revision
	}
	s.records[key] = snapshot
}

// set replaces the lock's record.
func (s *storage) set(r Record) {
	r.Format = format
	s.put(lockKey, r.encode())
}

func (s *storage) record() Record {
	s.t.Helper()
	r, err := Decode(s.records[lockKey].Data)
	must(s.t, err)
	return r
}

func (s *storage) failNext(faults ...fault) { s.faults = faults }

func (s *storage) lastSent() Change { return s.sent[len(s.sent)-1] }

func (s *storage) store() *Store { return New(s, s.config) }

func claim(id string, others int) *driver.Claim {
	return &driver.Claim{Name: lockName, ID: id, Others: others, TTL: ttl}
}

func waiter(id string, others int) *driver.Claim {
	c := claim(id, others)
	c.Queue = true
	return c
}

// ask makes one call for c, checks the state, and returns c.
func (s *storage) ask(c *driver.Claim, op driver.Op, want driver.State) *driver.Claim {
	s.t.Helper()
	c.Op, c.Sent, c.Answer = op, driver.Now(), driver.Answer{}
	if s.store().Do(bounded(s.t), []*driver.Claim{c}); c.State != want {
		s.t.Fatalf("operation %d of %s: state %d (%v), want %d; the record is %s", op, c.ID, c.State, c.Err, want, s.records[lockKey].Data)
	}
	return c
}

func (s *storage) hold(id string, others int) *driver.Claim {
	s.t.Helper()
	return s.ask(claim(id, others), driver.Take, driver.Granted)
}

func (s *storage) queue(id string, others int) *driver.Claim {
	s.t.Helper()
	return s.ask(waiter(id, others), driver.Take, driver.Queued)
}

func (s *storage) revoke(id string) error {
	return s.store().Revoke(bounded(s.t), driver.Entry{Name: lockName, ID: id})
}

// wantEntries checks the IDs in the record, which are separated by spaces.
func (s *storage) wantEntries(holders, waiters string) {
	s.t.Helper()
	hasID := func(e Entry, id string) bool { return e.ID == id }
	if r := s.record(); !slices.EqualFunc(r.Holders, strings.Fields(holders), hasID) || !slices.EqualFunc(r.Waiters, strings.Fields(waiters), hasID) {
		s.t.Fatalf("the record is %s, want the holders %q and the waiters %q", r.encode(), holders, waiters)
	}
}

// wantHeldFor checks that a rival is kept out for d, and no longer.
func (s *storage) wantHeldFor(d time.Duration) {
	s.t.Helper()
	time.Sleep(d - time.Nanosecond)
	s.ask(claim("rival", 0), driver.Take, driver.Held)
	time.Sleep(time.Nanosecond)
	s.hold("rival", 0)
}

func wantError(t *testing.T, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Errorf("got the error %v, want %v", got, want)
	}
}

// must and bounded stand in for package expect, which imports this one.
func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func bounded(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	return ctx
}
