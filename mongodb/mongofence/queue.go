package mongofence

import (
	"context"
	"sync"
	"time"

	"go.mongodb.org/mongo-driver/v2/mongo"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/base/backoff"
)

// The server aborts a transaction that conflicts, instead of making it wait. So the Writes of one
// holder take turns in their process. Fencing does not rely on that.
//
//  1. Each token has its own queue, so nobody queues behind an earlier holder.
//  2. A Write is in one queue at a time, and waits outside its transaction, so none deadlock.
//  3. A turn expires, because a function may hang for longer than its transaction lives.
//  4. A busy queue leaves a later holder no gap, so it pauses when it learns of one.

const (
	// turnTimeout limits how long one attempt keeps the next Write from trying.
	turnTimeout = time.Second
	// yieldPause outlasts the pause between a later holder's attempts.
	yieldPause = 2 * maxPause
)

type queueKey struct {
	client             *mongo.Client
	database, resource string
	token              lock.Token
}

func (c *claim) queueKey() queueKey {
	return queueKey{c.db.Client(), c.db.Name(), c.resource, c.token}
}

var (
	queuesMu sync.Mutex
	queues   = map[queueKey]*queue{} // that have members
)

type queue struct {
	key  queueKey
	busy chan struct{} // full during a turn

	// queuesMu guards these.
	members    int
	mustYield  bool
	yieldUntil time.Time
}

func joinQueue(key queueKey) *queue {
	queuesMu.Lock()
	defer queuesMu.Unlock()
	q := queues[key]
	if q == nil {
		q = &queue{key: key, busy: make(chan struct{}, 1)}
		queues[key] = q
	}
	q.members++
	return q
}

func (q *queue) leave() {
	queuesMu.Lock()
	defer queuesMu.Unlock()
	q.members--
	if q.members == 0 {
		delete(queues, q.key)
	}
}

func (q *queue) endTurn() {
	<-q.busy
	q.leave()
}

// requestYield delays the queue's next attempt, because a later holder has marked a registration.
// One pause serves all registrations that were made before its end.
func requestYield(key queueKey, registered time.Time) {
	queuesMu.Lock()
	defer queuesMu.Unlock()
	if q := queues[key]; q != nil && !registered.Before(q.yieldUntil) {
		q.mustYield = true
	}
}

// yield pauses if that was requested. It returns false if ctx ends first.
func (q *queue) yield(ctx context.Context) bool {
	queuesMu.Lock()
	if q.mustYield {
		q.mustYield, q.yieldUntil = false, time.Now().Add(yieldPause)
	}
	left := time.Until(q.yieldUntil)
	queuesMu.Unlock()
	return left <= 0 || backoff.Sleep(ctx, left)
}

// turn is a Write's permission to make an attempt. The zero value is not held.
type turn struct {
	queue  *queue
	expiry *time.Timer // runs while the turn is held
}

// take renews a turn that is held, or else waits for one in key's queue. It returns false if ctx
// ends first.
func (t *turn) take(ctx context.Context, key queueKey) bool {
	held := t.stopExpiry()
	if !held {
		t.queue = joinQueue(key)
		select {
		case t.queue.busy <- struct{}{}:
		case <-ctx.Done():
			t.queue.leave()
			return false
		}
	}
	if !t.queue.yield(ctx) {
		t.queue.endTurn()
		return false
	}
	t.expiry = time.AfterFunc(turnTimeout, t.queue.endTurn)
	return true
}

// release ends the turn if it is held.
func (t *turn) release() {
	held := t.stopExpiry()
	if held {
		t.queue.endTurn()
	}
}

func (t *turn) stopExpiry() (held bool) { return t.expiry != nil && t.expiry.Stop() }
