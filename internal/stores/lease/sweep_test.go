package lease

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/interlock-go/lock/driver"
)

func TestKeepUntil_OutlastsHoldersTokensAndJobs(t *testing.T) {
	now := time.UnixMilli(began).Add(time.Minute)
	tomorrow := now.Add(24 * time.Hour)
	for name, c := range map[string]struct {
		record Record
		least  time.Time
	}{
		"unused":                   {Record{}, now.Add(time.Hour)},
		"held":                     {Record{Holders: []Entry{{Until: now.UnixMilli() + 1}, {Until: tomorrow.UnixMilli()}, {Until: now.UnixMilli() + 1}}}, tomorrow.Add(time.Hour)},
		"token ahead of the clock": {Record{Token: tomorrow.UnixMicro()}, tomorrow.Add(time.Hour)},
		"job":                      {Record{Success: 1}, time.UnixMilli(driver.MaxRecord)},
	} {
		e := New(nil, Config{}).newEdit(&view{Record: c.record, now: now}, driver.Instant{})
		if got := e.change(lockKey, nil).KeepUntil; got.Before(c.least) || got.After(c.least.Add(retentionStep)) {
			t.Errorf("%s: kept until %v, want just after %v", name, got, c.least)
		}
	}
}

// swept is storage whose sweeps last until their ctx ends.
type swept struct {
	*storage
	running atomic.Int64
}

func (s *swept) Sweep(ctx context.Context) (bool, error) {
	s.running.Add(1)
	defer s.running.Add(-1)
	<-ctx.Done()
	return true, ctx.Err()
}

type sweptCreator struct{ *swept }

func (s sweptCreator) ReadOrCreate(ctx context.Context, keys, wanted []string) ([]Snapshot, error) {
	for _, key := range wanted {
		s.apply(Change{Key: key})
	}
	return s.Read(ctx, keys)
}

func TestSweep_FollowsCreatesUntilClose(t *testing.T) {
	withStorage(t, Config{}, func(t *testing.T, s *storage) {
		sweeper := &swept{storage: s}
		for _, backend := range []Backend{sweeper, sweptCreator{sweeper}} {
			store := New(backend, s.config)
			create := func(when string, want int64) {
				clear(s.records)
				store.Do(bounded(t), []*driver.Claim{claim("holder", 0)})
				if synctest.Wait(); sweeper.running.Load() != want {
					t.Errorf("%T, %s: %d sweeps run, want %d", backend, when, sweeper.running.Load(), want)
				}
			}
			create("at first", 1)
			create("during a sweep", 1)
			must(t, store.Close())
			create("after Close", 0)
			time.Sleep(sweepInterval)
			create("long after Close", 0)
		}
	})
}
