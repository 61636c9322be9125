package zookeeper

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/go-zookeeper/zk"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/zookeeper/internal/zkclient"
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
		case <-p.ahead.Fired():
			if p.ahead.Deleted() {
				delete(p.predecessors, baseName(p.ahead.Path()))
			}
		case <-ctx.Done():
		}
		look.Stop()
		return
	}
}

// setWatcher replaces the watch that the claim waits for.
func (p *claimState) setWatcher(ahead *zkclient.Watcher) {
	if p.ahead != nil {
		p.ahead.Drop()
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
		node, ahead, err := p.s.Watch(ctx, p.parent+"/"+prev)
		if errors.Is(err, zk.ErrNoNode) {
			return true, nil
		}
		if err != nil {
			return false, zkclient.Classify(err, p.parent)
		}
		p.setWatcher(ahead)
		if !p.behind(node.Stat) {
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
	names, n, err := p.s.WatchChildren(ctx, p.parent)
	switch {
	case errors.Is(err, zk.ErrNoNode):
		return true, nil
	case err != nil:
		return false, zkclient.Classify(err, p.parent)
	}
	p.setWatcher(n)
	for name := range p.predecessors {
		if !slices.Contains(names, name) {
			return true, nil
		}
	}
	return false, nil
}
