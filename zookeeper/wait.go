package zookeeper

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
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
			if p.ahead.deleted.Load() {
				delete(p.predecessors, baseName(p.ahead.path))
			}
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

// watchAhead sets a watch on the predecessor prev, or on the queue if that is empty, and describes
// the holder in c. It reports whether a predecessor has already left.
func (p *claimState) watchAhead(ctx context.Context, c *driver.Claim, prev string) (left bool, err error) {
	if prev == "" {
		if left, err := p.watchQueue(ctx); left || err != nil {
			return left, err
		}
	} else {
		node, ahead, err := p.s.watch(ctx, p.parent+"/"+prev)
		if errors.Is(err, zk.ErrNoNode) {
			return true, nil
		}
		if err != nil {
			return false, classifyError(err, p.parent)
		}
		p.setWatcher(ahead)
		if !p.behind(node.stat) {
			delete(p.predecessors, prev)
			return true, nil
		}
		if len(p.predecessors) == 1 {
			describe(c, node)
			return false, nil
		}
	}
	_, _ = p.holder(ctx, c, maps.Clone(p.predecessors)) // the holder is only information for people
	return false, nil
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

	deleted atomic.Bool // the server has reported the deletion of the node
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
