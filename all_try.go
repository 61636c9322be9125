package lock

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/engine/waitqueue"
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
func tryTogether(ctx context.Context, tries []tryResult, s *settings, try takeFunc) {
	var next atomic.Int64
	var workers sync.WaitGroup
	end := int64(len(tries))
	for range min(end, maxParallelTries) {
		workers.Go(func() {
			for i := next.Add(1) - 1; i < end; i = next.Add(1) - 1 {
				t, began := &tries[i], driver.Now()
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

// tryInTurn is await without its waits. Unlike try, it does not overtake the Locker's other waiters.
func (l *locker) tryInTurn(ctx context.Context, name string, s *settings) (*Handle, error) {
	if s.maxWait > 0 {
		var cancel context.CancelFunc
		ctx, cancel = limitWait(ctx, s.maxWait)
		defer cancel()
	}
	turn, last := l.queues.Enter(canceledCtx, nil, waitqueue.Key{Name: name, Others: s.others})
	if turn == nil {
		return nil, cmp.Or(last, errNoAnswer)
	}
	defer turn.Leave()
	h, err := l.contend(ctx, name, s, nil, errNoAnswer)
	if err == nil {
		noteGrant(turn, h)
	}
	return h, err
}

// observeTry tells the Observer of a try that has ended, since it must be called on the caller's goroutine.
func (l *locker) observeTry(ctx context.Context, s *settings, t tryResult) {
	if l.setup.observe == nil {
		return
	}
	token, _ := t.h.Token()
	l.emit(ctx, Event{Kind: EventCall, Name: t.name, Owner: s.owner})
	l.emit(ctx, Event{Kind: EventWait, Name: t.name, Owner: s.owner, Token: token, Took: t.took, Err: l.wrap("try", t.name, t.err)})
}
