package roundtrips

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// TestReaders checks that stores which spare a reader the list of all others still see who keeps it out.
func TestReaders(t *testing.T) {
	expect.Slow(t)
	for _, setup := range []string{"redis", "redlock", "etcd", "zookeeper", "postgres"} {
		t.Run(setup, func(t *testing.T) {
			t.Parallel()
			var p proxy
			s := deploy(t, setup, p.route(t))
			lockers := []lock.Locker{s.locker, s.open(t, s.URL), s.open(t, s.URL)}
			t.Run("traffic grows linearly", func(t *testing.T) { checkReadersTraffic(t, &p, lockers) })
			t.Run("a waiting writer keeps them out", func(t *testing.T) { checkReadersBehindWriter(t, lockers) })
			if !s.locker.Guarantees().NumberedSlots {
				t.Run("a slot limits them", func(t *testing.T) { checkReadersBesideSlot(t, lockers) })
			}
		})
	}
}

// read takes n read locks, in turn through each Locker, with two TTLs, waiting and trying.
func read(t *testing.T, lockers []lock.Locker, name string, n int) lock.Handles {
	t.Helper()
	ctx := expect.Context(t)
	handles := make(lock.Handles, n)
	var readers errgroup.Group
	readers.SetLimit(8)
	for i := range handles {
		l := lockers[i%len(lockers)]
		take := l.Acquire
		if i%5 == 0 {
			take = l.TryAcquire
		}
		readers.Go(func() (err error) {
			handles[i], err = take(ctx, name, lock.Shared(), lock.TTL(lock.DefaultTTL+time.Duration(i%2)*time.Second))
			return err
		})
	}
	expect.OK(t, readers.Wait())
	return handles
}

// Ten times the readers would send 100 times as much if each read all others. The margin is for renewals.
func checkReadersTraffic(t *testing.T, p *proxy, lockers []lock.Locker) {
	t.Helper()
	const few, margin = 50, 2.5
	traffic := func(n int) float64 {
		name := fmt.Sprint("readers:", n)
		before := p.bytes.Load()
		expect.OK(t, read(t, lockers, name, n).Release(expect.Context(t)))
		return float64(p.bytes.Load() - before)
	}
	traffic(few / 2) // for the connections of both TTLs
	small, large := traffic(few), traffic(10*few)
	t.Logf("%d readers send and receive %.0f kB, and %d %.0f kB", few, small/1e3, 10*few, large/1e3)
	if large > 10*margin*small {
		t.Errorf("ten times the readers cause %.0f times the traffic", large/small)
	}
}

func checkReadersBehindWriter(t *testing.T, lockers []lock.Locker) {
	t.Helper()
	const name = "readers:writer"
	ctx := expect.Context(t)
	readers := read(t, lockers, name, 100)
	var writer errgroup.Group
	var held *lock.Handle
	writer.Go(func() (err error) {
		held, err = lockers[0].Acquire(ctx, name)
		return err
	})
	keepsOut := func(l lock.Locker) bool {
		h, err := l.TryAcquire(ctx, name, lock.Shared())
		if err == nil {
			expect.OK(t, h.Release(ctx))
		}
		return errors.Is(err, lock.ErrHeld)
	}
	admits := func(l lock.Locker) bool { return !keepsOut(l) }
	expect.Within(t, timeout, "the writer to keep new readers out", func() bool { return keepsOut(lockers[1]) })
	expect.OK(t, readers.Release(ctx))
	expect.OK(t, writer.Wait())
	if slices.ContainsFunc(lockers, admits) {
		t.Error("a reader was not refused while the writer held the lock")
	}
	expect.OK(t, held.Release(ctx))
}

func checkReadersBesideSlot(t *testing.T, lockers []lock.Locker) {
	t.Helper()
	const name, slots = "readers:slot", 100
	ctx := expect.Context(t)
	read(t, lockers, name, slots-2)
	_, err := lockers[0].Acquire(ctx, name, lock.Slots(slots))
	expect.OK(t, err)
	read(t, lockers, name, 1)
	for _, l := range lockers {
		if _, err := l.TryAcquire(ctx, name, lock.Shared()); !errors.Is(err, lock.ErrHeld) {
			t.Errorf("holder %d beside Slots(%d): got %v, want ErrHeld", slots+1, slots, err)
		}
	}
}
