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
	if p := c.Data.(*claimState); p.watchPredecessor(st) {
		wake = p.watch.Wake()
	}
	select {
	case <-wake:
	case <-ctx.Done():
	}
}

// beginWait prepares the claim for a wait. Its key is attached to l, which ends soon, and the
// lock's lease is kept alive until the claim's turn comes.
func (p *claimState) beginWait(l *lease) {
	p.wait, p.waits = l, true
	p.lock.waiting.Add(1)
	p.wait.waiting.Add(1)
}

// endWait ends the watch and the keep-alives of a wait.
func (p *claimState) endWait() {
	p.watch.Close()
	p.watch = nil
	if p.waits {
		p.waits = false
		p.lock.waiting.Add(-1)
		p.wait.waiting.Add(-1)
	}
}

// watchPredecessor watches the key ahead. It returns false if there can be no watch at the moment.
func (p *claimState) watchPredecessor(st *store) bool {
	keys := transport.Range{Key: p.ahead}
	if p.ahead == p.queue {
		keys.End = queueEnd(p.queue)
	}
	if !p.watch.Reuse(keys) {
		p.watch = st.client.WatchDelete(keys, p.seen)
	}
	return p.watch != nil
}
