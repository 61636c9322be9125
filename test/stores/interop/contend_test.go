package interop

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// side runs work under one library's lock.
type side func(ctx context.Context, work func(context.Context) error) error

func open(t *testing.T, url string) lock.Locker {
	l, err := lock.Open(t.Context(), url)
	expect.OK(t, err)
	t.Cleanup(func() { l.Close() })
	return l
}

func interlock(l lock.Locker, name string) side {
	return func(ctx context.Context, work func(context.Context) error) error {
		return lock.Do(ctx, l, name, func(ctx context.Context, _ *lock.Handle) error { return work(ctx) })
	}
}

// contend runs three workers for each side, for INTERLOCK_SOAK and until each side has had ten
// turns. It fails if two hold the lock at once, or if a side starves.
func contend(t *testing.T, before, after side) {
	duration := expect.Lasts(t, "INTERLOCK_SOAK", 2*time.Second)
	ctx, cancel := context.WithTimeout(t.Context(), duration+time.Minute)
	defer cancel()
	var (
		inside  atomic.Int32
		turns   [2]atomic.Int64
		workers sync.WaitGroup
	)
	work := func(context.Context) error {
		defer inside.Add(-1)
		if inside.Add(1) > 1 {
			return errors.New("two holders at once")
		}
		time.Sleep(rand.N(10 * time.Millisecond))
		return nil
	}
	began := time.Now()
	for i, run := range []side{before, after} {
		for range 3 {
			workers.Go(func() {
				for time.Since(began) < duration || min(turns[0].Load(), turns[1].Load()) < 10 {
					if err := errors.Join(run(ctx, work), ctx.Err()); err != nil {
						t.Errorf("side %d: %v", i, err)
						cancel()
						return
					}
					turns[i].Add(1)
					time.Sleep(rand.N(10 * time.Millisecond))
				}
			})
		}
	}
	workers.Wait()
	t.Logf("%d turns for the old code and %d for the new in %v", turns[0].Load(), turns[1].Load(), time.Since(began).Round(time.Second))
}
