// Package waitqueue queues the goroutines of a Locker that want the same lock, so that only a
// few of them ask the store, however many wait.
package waitqueue

import (
	"container/list"
	"context"
	"sync"

	"github.com/interlock-go/lock/driver"
)

// How many waiters of one queue may ask the store at a time. One would leave free slots idle
// for a round trip, and admit readers one by one.
const (
	maxSlotWaiters = 8
	maxReaders     = 32
)

// Key identifies a queue. Waiters with the same Key are kept out by the same holders, so none
// waits behind another for a lock that it could have.
type Key struct {
	Name   string
	Others int // see driver.Claim
}

func (k Key) maxActive() int {
	if k.Others == driver.Any {
		return maxReaders
	}
	return min(k.Others+1, maxSlotWaiters)
}

// Queues has the queues of all locks. The zero value is ready; its methods may be called from
// many goroutines at once.
type Queues struct {
	mu     sync.Mutex
	queues map[Key]*Queue
}

// Queue is the FIFO of one Key. It exists while one of its waiters is active.
type Queue struct {
	all     *Queues
	key     Key
	active  int       // waiters that may ask the store
	blocked list.List // of the others: a chan struct{} each, closed when the waiter becomes active
	lastErr error
}

// Enter blocks until the caller may ask the store; it must then call Leave. The Queue is nil if
// ctx or quit ended first. The error is that of SetLastErr, if the caller was blocked.
func (qs *Queues) Enter(ctx context.Context, quit <-chan struct{}, key Key) (*Queue, error) {
	qs.mu.Lock()
	defer qs.mu.Unlock()
	q := qs.queues[key]
	if q == nil {
		if qs.queues == nil {
			qs.queues = make(map[Key]*Queue)
		}
		q = &Queue{all: qs, key: key}
		qs.queues[key] = q
	}
	if q.active < key.maxActive() {
		q.active++
		return q, nil
	}
	ready := make(chan struct{})
	place := q.blocked.PushBack(ready)
	qs.mu.Unlock()
	select {
	case <-ready:
	case <-ctx.Done():
	case <-quit:
	}
	qs.mu.Lock()
	select {
	case <-ready:
		return q, q.lastErr
	default:
		q.blocked.Remove(place)
		return nil, q.lastErr
	}
}

// SetLastErr tells the blocked waiters why they have no lock yet.
func (q *Queue) SetLastErr(err error) {
	q.all.mu.Lock()
	defer q.all.mu.Unlock()
	q.lastErr = err
}

// HasBlocked reports whether any waiter is blocked.
func (q *Queue) HasBlocked() bool {
	q.all.mu.Lock()
	defer q.all.mu.Unlock()
	return q.blocked.Len() > 0
}

// Leave lets the next waiter ask the store in the caller's place.
func (q *Queue) Leave() {
	q.all.mu.Lock()
	defer q.all.mu.Unlock()
	if next := q.blocked.Front(); next != nil {
		close(q.blocked.Remove(next).(chan struct{}))
	} else if q.active--; q.active == 0 {
		delete(q.all.queues, q.key)
	}
}
