package zookeeper

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/go-zookeeper/zk"

	"github.com/interlock-go/lock/driver"
)

// Wait implements [driver.Waiter].
func (st *store) Wait(ctx context.Context, c *driver.Claim) {
	p := c.Data.(*claimState)
	for {
		look := time.NewTimer(p.nextCheck())
		select {
		case <-look.C:
			p.evictDeadWaiter(ctx)
			continue
		case <-p.ahead.fired:
		case <-ctx.Done():
		}
		look.Stop()
		return
	}
}

// setWatcher replaces the watch that the claim waits for.
func (p *claimState) setWatcher(ahead *watcher) {
	if p.ahead != nil {
		p.ahead.drop()
	}
	p.ahead = ahead
}

// watchQueue sets a watch on the queue, which ends when a node comes or goes. It reports
// whether one of the nodes before the claim's has already left.
func (p *claimState) watchQueue(ctx context.Context) (left bool, err error) {
	names, n, err := p.s.watchChildren(ctx, p.parent)
	switch {
	case errors.Is(err, zk.ErrNoNode):
		return true, nil
	case err != nil:
		return false, classifyError(err, p.parent)
	}
	p.setWatcher(n)
	for name := range p.predecessors {
		if !slices.Contains(names, name) {
			return true, nil
		}
	}
	return false, nil
}

// watcher reports that a watched node was changed or deleted, or that the watch may have ended.
type watcher struct {
	l     *serverConn
	path  string
	fired chan struct{} // closed in each of these cases
	once  sync.Once
}

func (n *watcher) fire() { n.once.Do(func() { close(n.fired) }) }

// drop cancels a watcher. With the last watcher of a path, the watch is removed
// at the server.
func (n *watcher) drop() {
	l := n.l
	l.mu.Lock()
	defer l.mu.Unlock()
	left := l.watches[n.path]
	for i, other := range left {
		if other != n {
			continue
		}
		if left = append(left[:i:i], left[i+1:]...); len(left) > 0 {
			l.watches[n.path] = left
			return
		}
		delete(l.watches, n.path)
		const ofAnyKind = 3
		l.enqueue(&call{at: driver.Now(), done: make(chan struct{})}, opRemoveWatches, packet{}.text(n.path).int(ofAnyKind))
		return
	}
}
