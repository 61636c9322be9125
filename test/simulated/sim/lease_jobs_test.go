package sim

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/stores/lease"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/once"
)

// Each second attempt can read what the first has written, which a failover would lose.
func TestLeaseRepeat_NeedsConfirmedWrite(t *testing.T) {
	storage := &unconfirmedWrites{records: newRecords(time.Microsecond)}
	s, ctx := leaseStore(storage), t.Context()
	held := &driver.Claim{Name: "name", ID: "holder", TTL: time.Minute}
	s.Do(ctx, []*driver.Claim{held})
	expect.OK(t, errors.Join(held.Err, s.RaiseRecord(ctx, "name", 1)))

	storage.outcome = func() error { return driver.ErrUnavailable }
	held.TTL = time.Hour
	for _, step := range []struct {
		name string
		call func() error
	}{
		{"RaiseRecord", func() error { return s.RaiseRecord(ctx, "name", 2) }},
		{"RemoveRecord", func() error { return s.RemoveRecord(ctx, "name") }},
		{"Detach", func() error { s.Detach(ctx, held); return held.Err }},
		{"Resume", func() error {
			c := &driver.Claim{Name: held.Name, ID: held.ID, TTL: time.Second}
			s.Resume(ctx, c)
			return c.Err
		}},
		{"Free", func() error { held.Op = driver.Free; s.Do(ctx, []*driver.Claim{held}); return held.Err }},
	} {
		for attempt := range 2 {
			if err := step.call(); !errors.Is(err, driver.ErrUnavailable) {
				t.Errorf("%s, attempt %d: %v", step.name, attempt+1, err)
			}
		}
	}
}

// formerPrimary answers the next reads of one key with an old version.
type formerPrimary struct {
	*records
	old   lease.Snapshot
	reads int
}

func (f *formerPrimary) Read(ctx context.Context, keys []string) ([]lease.Snapshot, error) {
	if keys[0] == f.old.Key && f.reads > 0 {
		f.reads--
		return []lease.Snapshot{f.old}, nil
	}
	return f.records.Read(ctx, keys)
}

func TestLeaseOnce_FormerPrimaryAnswersReads(t *testing.T) {
	t.Run("one lock", func(t *testing.T) { runOnFormerPrimary(t) })
	t.Run("further locks", func(t *testing.T) { runOnFormerPrimary(t, once.Lock("a"), once.Lock("z")) })
}

func runOnFormerPrimary(t *testing.T, opts ...lock.Option) {
	storage, key := &formerPrimary{records: newRecords(time.Microsecond)}, lease.SuccessKey("", "job")
	l, runs := leaseLocker(t, storage), 0
	run := func(period int64) {
		expect.OK(t, once.Do(expect.Context(t), l, "job", time.Unix(period, 0), func(context.Context, once.Run) error { runs++; return nil }, opts...))
	}
	run(1)
	first, err := storage.Read(t.Context(), []string{key})
	expect.OK(t, err)
	run(2)
	for _, old := range []lease.Snapshot{first[0], {Now: time.Now()}} {
		old.Key = key
		storage.old, storage.reads = old, 3
		if run(2); runs != 2 || storage.reads > 0 {
			t.Errorf("two periods had %d runs, and %d stale reads are left", runs, storage.reads)
		}
	}
}

// The Store that resumed a lock knows a version in which its TTL is far longer than the time left.
func TestLeaseDetach_AfterExpiry(t *testing.T) {
	alone(t, 1, func(t *testing.T) {
		s, c := leaseStore(newRecords(time.Microsecond)), &driver.Claim{Name: "name", ID: "holder", TTL: time.Hour}
		s.Do(t.Context(), []*driver.Claim{c})
		time.Sleep(59 * time.Minute)
		c.TTL = time.Second
		s.Resume(t.Context(), c)
		if entries, err := s.Inspect(t.Context(), c.Name); c.State != driver.Granted || len(entries) != 1 || entries[0].Left.Round(time.Second) != time.Minute {
			t.Errorf("Resume says %+v, and Inspect %+v, %v", c.Answer, entries, err)
		}
		time.Sleep(2 * time.Minute)
		c.TTL = time.Hour
		if s.Detach(t.Context(), c); c.State != driver.Gone {
			t.Errorf("Detach of an expired lock: %+v", c.Answer)
		}
	})
}

func TestLeaseRecord_Unreadable(t *testing.T) {
	for data, want := range map[string]error{
		`{"v":2,"success":1}`: lock.ErrUnsupported, `{"v":1,`: lock.ErrRefused, `{}`: lock.ErrRefused, `7`: lock.ErrRefused,
		`{"v":1,"success":"1"}`: lock.ErrRefused, `{"v":1,"success":-1}`: lock.ErrRefused, `{"v":1,"success":253402300800000}`: lock.ErrRefused,
	} {
		storage, key := newRecords(time.Microsecond), lease.SuccessKey("", "job")
		storage.byKey[key] = lease.Snapshot{Data: data, Version: "0"}
		s := leaseStore(storage)
		_, read := s.ReadRecord(t.Context(), "job")
		if raise := s.RaiseRecord(t.Context(), "job", 2); !errors.Is(read, want) || !errors.Is(raise, want) || storage.byKey[key].Data != data {
			t.Errorf("%s: %v and %v, and the record is now %s", data, read, raise, storage.byKey[key].Data)
		}
		expect.OK(t, s.RemoveRecord(t.Context(), "job"))
		if millis, err := s.ReadRecord(t.Context(), "job"); millis != 0 || err != nil {
			t.Errorf("%s after RemoveRecord: %d, %v", data, millis, err)
		}
	}
}
