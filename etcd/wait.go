package etcd

import (
	"context"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/etcd/internal/transport"
)

// waitTTL is how long a place in a queue outlives its claim's process, if the servers grant
// such short leases.
const waitTTL = 2 * time.Second

// A waiter checks the queue itself after pollInterval, since its watch may be on a frozen
// member. Waiters further back check later, by pollDelayPerKey for each key in the queue, so one
// name causes about fifty checks a second at most.
const (
	pollInterval    = time.Second
	pollDelayPerKey = 20 * time.Millisecond
)

// Wait implements [driver.Waiter]. It watches the key before the claim's.
func (st *store) Wait(ctx context.Context, c *driver.Claim) {
	var wake <-chan struct{}
	if cs := c.Data.(*claimState); cs.watchPredecessor(st) {
		wake = cs.watch.Wake()
	}
	select {
	case <-wake:
	case <-ctx.Done():
	}
}

// beginWait prepares the claim for a wait. Its key is attached to l, which ends soon, and the
// lock's lease is kept alive until the claim's turn comes.
func (cs *claimState) beginWait(l *lease) {
	cs.wait = l
	cs.keptAlive = true
	cs.lock.waiting.Add(1)
	cs.wait.waiting.Add(1)
}

// endWait ends the watch and the keep-alives of a wait.
func (cs *claimState) endWait() {
	cs.watch.Close()
	cs.watch = nil
	if cs.keptAlive {
		cs.keptAlive = false
		cs.lock.waiting.Add(-1)
		cs.wait.waiting.Add(-1)
	}
}

// watchPredecessor watches the key ahead. It returns false if there can be no watch at the moment.
func (cs *claimState) watchPredecessor(st *store) bool {
	keys := transport.Range{Key: cs.ahead}
	if cs.ahead == cs.queue {
		keys.End = queueEnd(cs.queue)
	}
	if !cs.watch.Reuse(keys) {
		cs.watch = st.client.WatchDelete(keys, cs.seen)
	}
	return cs.watch != nil
}
