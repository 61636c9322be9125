package lock

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/engine/settings"
)

// maxParallelTries limits the tries that one caller has under way. A store without batches, such as
// S3, must answer them all within the timeout of one.
const maxParallelTries = 256

// tryResult is the outcome of a try. It has neither h nor err if the name was not tried.
type tryResult struct {
	name string
	h    *Handle
	err  error
	took time.Duration
}

// tryTogether begins the tries in order, and none after a failure. It lets those under way finish,
// since a request without an answer could take its lock after the caller has returned.
func tryTogether(ctx context.Context, tries []tryResult, s *settings.Lock, try takeFunc) {
	var next atomic.Int64
	var workers sync.WaitGroup
	end := int64(len(tries))
	for range min(end, maxParallelTries) {
		workers.Go(func() {
			for i := next.Add(1) - 1; i < end; i = next.Add(1) - 1 {
				t := &tries[i]
				began := driver.Now()
				t.h, t.err = try(ctx, t.name, s)
				t.took = driver.Now().Sub(began)
				if t.err != nil {
					next.Store(end)
				}
			}
		})
	}
	workers.Wait()
}

// tryUntilSilent is tryTogether for a caller that will wait. It cancels the tries if none of them is
// answered within limit, and then returns for how long the store has been silent. They queue behind
// each other, so each answer restarts that time.
func (l *locker) tryUntilSilent(ctx context.Context, tries []tryResult, s *settings.Lock, limit time.Duration) time.Duration {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var silentSince atomic.Pointer[time.Time]
	timer := time.AfterFunc(limit, func() {
		silentSince.CompareAndSwap(nil, new(time.Now().Add(-limit)))
		cancel()
	})
	defer timer.Stop()
	tryTogether(ctx, tries, s, func(ctx context.Context, name string, s *settings.Lock) (*Handle, error) {
		defer timer.Reset(limit)
		return l.tryInTurn(ctx, name, s)
	})
	if since := silentSince.Load(); since != nil {
		return time.Since(*since)
	}
	return 0
}

// observeTry tells the Observer of a try that has ended, since it must be called on the caller's goroutine.
func (l *locker) observeTry(ctx context.Context, s *settings.Lock, t tryResult) {
	if l.observer == nil {
		return
	}
	l.emit(ctx, newEvent(EventCall, t.name, s, nil))
	ev := newEvent(EventWait, t.name, s, t.h)
	ev.Took = t.took
	ev.Err = l.wrap("try", t.name, t.err)
	l.emit(ctx, ev)
}
