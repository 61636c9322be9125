package postgres

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/storekit/slot"
	"github.com/interlock-go/lock/postgres/internal/pgkeys"
)

func TestFiftySlotWaitersNeedOneConnectionEach_Long(t *testing.T) {
	const slots, waiters = 10, 50
	s := own(t, "max_connections=100")
	admin, holder := poolOf(t, s.URL()), openURL(t, s.URL())
	for range slots {
		_, err := holder.TryAcquire(t.Context(), "n", lock.Slots(slots))
		must(t, err)
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	var inside atomic.Int32
	work := func(ctx context.Context, _ *lock.Handle) error {
		defer inside.Add(-1)
		if n := inside.Add(1); n > slots {
			return fmt.Errorf("%d holders", n)
		}
		conn, err := pgx.Connect(ctx, s.URL())
		if err != nil {
			return err
		}
		return conn.Close(ctx)
	}
	for range waiters {
		l := openURL(t, s.URL())
		wg.Go(func() {
			if err := lock.Do(ctx, l, "n", work, lock.Slots(slots)); err != nil {
				t.Error(err)
			}
		})
	}
	time.Sleep(1500 * time.Millisecond) // until each has scanned the slots again
	within(t, 30*time.Second, "one session for each Locker", func() bool {
		var sessions int
		must(t, admin.QueryRow(ctx, "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND objsubid = 2"+notStamp).Scan(&sessions))
		return sessions == waiters+1
	})
	must(t, holder.Close())
	wg.Wait()
}

func TestInspectAndBreakSlots(t *testing.T) {
	t.Parallel()
	url := databaseFor(t).URL()
	operator := openURL(t, url)
	var handles []*lock.Handle
	for _, name := range []string{"n", Key(pgkeys.Lock(defaultPrefix, "n"))} {
		h, err := openURL(t, url).TryAcquire(t.Context(), name, lock.Slots(2))
		must(t, err)
		handles = append(handles, h)
	}
	if _, err := operator.TryAcquire(t.Context(), "n", lock.Slots(2)); !errors.Is(err, lock.ErrHeld) {
		t.Errorf("third holder: got %v, want ErrHeld", err)
	}
	listed := 0
	for _, err := range lock.List(t.Context(), operator, "") {
		must(t, err)
		listed++
	}
	entries, err := lock.Inspect(t.Context(), operator, "n")
	if err != nil || len(entries) != 2 || listed != 2 {
		t.Fatalf("Inspect: %v, %v; List has %d entries; want 2 each", entries, err, listed)
	}
	must(t, lock.Break(t.Context(), operator, entries[0]))
	within(t, 15*time.Second, "one holder loses its slot", func() bool { return (handles[0].Err() == nil) != (handles[1].Err() == nil) })
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	_, err = operator.Acquire(ctx, "n", lock.Slots(2))
	must(t, err)
}

func TestSlotKeyFormat(t *testing.T) {
	if got := pgkeys.Lock("any", slot.Name(Key(42), 3)); got != -4032581484195227645 {
		t.Errorf("slot 3 of lock 42 has the key %d: see docs/internals/format.md", got)
	}
}
