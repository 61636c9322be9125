package sim

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/stores/lease"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// bucket is storage like S3's, which counts its calls.
type bucket struct {
	*records

	reads, writes atomic.Int64
}

func newBucket() *bucket {
	b := &bucket{records: newRecords(time.Second)}
	b.isBucket = true
	return b
}

func (b *bucket) Read(ctx context.Context, keys []string) ([]lease.Snapshot, error) {
	b.reads.Add(1)
	return b.records.Read(ctx, keys)
}

func (b *bucket) Write(ctx context.Context, changes []lease.Change) ([]lease.Receipt, error) {
	b.writes.Add(1)
	return b.records.Write(ctx, changes)
}

func (b *bucket) List(ctx context.Context, prefix string) iter.Seq2[lease.Snapshot, error] {
	return func(yield func(lease.Snapshot, error) bool) {
		for _, key := range b.keys() {
			s, err := b.Read(ctx, []string{key})
			if s[0].Key = key; strings.HasPrefix(key, prefix) && !yield(s[0], err) {
				return
			}
		}
	}
}

func (b *bucket) keys() []string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Sorted(maps.Keys(b.byKey))
}

func (b *bucket) deleteAll() {
	b.mu.Lock()
	defer b.mu.Unlock()
	clear(b.byKey)
}

func (b *bucket) store(c lease.Config) *lease.Store {
	c.Traits, c.Resolution, c.VersionsRecur, c.ClockFloor = leaseTraits, time.Second, true, true
	return lease.New(b, c)
}

func (b *bucket) locker(t *testing.T, c lease.Config) lock.Locker {
	l, err := lock.New(b.store(c))
	expect.OK(t, err)
	t.Cleanup(func() { l.Close() })
	return l
}

func TestLeaseClockFloor_TokensGrowOverDeletes(t *testing.T) {
	alone(t, 1, func(t *testing.T) {
		b, ctx := newBucket(), expect.Context(t)
		l := b.locker(t, lease.Config{})
		var last lock.Token
		for i := range 24 {
			var opts []lock.Option
			if i%4 != 0 {
				opts = append(opts, lock.WithToken())
			}
			began := time.Now()
			h, err := l.TryAcquire(ctx, "name", opts...)
			expect.OK(t, err)
			token, ok := h.Token()
			if took := time.Since(began); ok && token <= last || took > 1200*time.Millisecond || opts == nil && took > 0 {
				t.Fatalf("holder %d got token %d after %d, in %v", i, token, last, took)
			}
			last = max(last, token)
			expect.OK(t, h.Release(ctx))
			if i%3 != 0 {
				b.deleteAll()
			}
		}
	})
}

func TestLeaseVersionsRecur_LateWriteMissesNewRecord(t *testing.T) {
	b := newBucket()
	s, versions := b.store(lease.Config{}), map[string]bool{}
	for range 3 {
		expect.OK(t, s.RaiseRecord(t.Context(), "job", 1))
		versions[b.byKey[lease.SuccessKey("", "job")].Version] = true
		b.deleteAll()
	}
	if len(versions) != 3 {
		t.Errorf("three equal records had the versions %v", versions)
	}
}

func TestLeaseMaxKeyLen_NamesStayApartAndAreListed(t *testing.T) {
	const maxKeyLen = 80
	for _, prefix := range []string{"", strings.Repeat("%", lease.MaxPrefixLen)} {
		b, ctx := newBucket(), expect.Context(t)
		l, long := b.locker(t, lease.Config{MaxKeyLen: maxKeyLen, Prefix: prefix}), strings.Repeat("n", 500)
		names := []string{"other", long[:69], long[:70], long[:71], long + "a", long + "b"}
		for _, name := range names {
			_, err := l.TryAcquire(ctx, name)
			expect.OK(t, err)
		}
		for _, key := range b.keys() {
			if len(key) > maxKeyLen {
				t.Errorf("the key %s has %d bytes", key, len(key))
			}
		}
		for beginning, want := range map[string][]string{"": names, long[:70]: names[2:], long + "a": names[4:5]} {
			var got []string
			for e, err := range lock.List(ctx, l, beginning) {
				expect.OK(t, err)
				got = append(got, e.Name)
			}
			if slices.Sort(got); !slices.Equal(got, slices.Sorted(slices.Values(want))) {
				t.Errorf("List of a beginning of %d bytes gives %q", len(beginning), got)
			}
		}
	}
}

func TestLeaseMaxPoll_SlowsStandby(t *testing.T) {
	alone(t, 1, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		b, config := newBucket(), lease.Config{MaxPoll: 2500 * time.Millisecond}
		perMinute := func() (reads, writes int64) {
			time.Sleep(time.Minute)
			b.reads.Store(0)
			b.writes.Store(0)
			time.Sleep(10 * time.Minute)
			return (b.reads.Load() + 5) / 10, (b.writes.Load() + 5) / 10
		}
		h, err := b.locker(t, config).Acquire(ctx, "name")
		expect.OK(t, err)
		if reads, writes := perMinute(); reads > 0 || writes > 7 {
			t.Errorf("a holder makes %d reads and %d writes a minute", reads, writes)
		}
		granted := make(chan error, 2)
		for i, most := range [][2]int64{{70, 19}, {95, 25}} {
			standby := b.locker(t, config)
			go func() {
				granted <- lock.Do(ctx, standby, "name", func(context.Context, *lock.Handle) error { return nil })
			}()
			reads, writes := perMinute()
			if t.Logf("a holder and %d standbys make %d reads and %d writes a minute", i+1, reads, writes); reads > most[0] || writes > most[1] {
				t.Errorf("want at most %v", most)
			}
		}
		expect.OK(t, h.Release(ctx))
		released := time.Now()
		expect.OK(t, <-granted)
		if took := time.Since(released); took > time.Second {
			t.Errorf("the first standby took over after %v", took)
		}
		expect.OK(t, <-granted)
	})
}

func TestLeaseLimits_ComeFromConfig(t *testing.T) {
	b, config := newBucket(), lease.Config{MaxRecordSize: 4000, MaxSlots: 10}
	readers := make([]*driver.Claim, 40)
	for i := range readers {
		readers[i] = &driver.Claim{Name: "name", ID: fmt.Sprintf("%026d", i), Owner: strings.Repeat("o", 100), TTL: time.Hour, Others: driver.Any}
	}
	b.store(config).Do(t.Context(), readers)
	if size := len(b.byKey[lease.Key("", "name")].Data); readers[0].State != driver.Granted || readers[39].State != driver.Held || size > 4000 {
		t.Errorf("the first reader has state %d, the last %d, and the record %d bytes", readers[0].State, readers[39].State, size)
	}
	l := b.locker(t, config)
	_, err := l.TryAcquire(expect.Context(t), "pool", lock.Slots(10))
	expect.OK(t, err)
	if _, err := l.TryAcquire(expect.Context(t), "larger", lock.Slots(11)); !errors.Is(err, lock.ErrInvalid) {
		t.Errorf("too many slots: %v", err)
	}
}
