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
	cs := c.Data.(*claimState)
	for {
		look := time.NewTimer(cs.nextCheck())
		select {
		case <-look.C:
			cs.evictDeadWaiter(ctx)
			continue
		case <-cs.ahead.Fired():
			if cs.ahead.Deleted() {
				delete(cs.predecessors, baseName(cs.ahead.Path()))
			}
		case <-ctx.Done():
		}
		look.Stop()
		return
	}
}

// setWatcher replaces the watch that the claim waits for.
func (cs *claimState) setWatcher(ahead *zkclient.Watcher) {
	if cs.ahead != nil {
		cs.ahead.Drop()
	}
	cs.ahead = ahead
}

// watchAhead sets a watch on the predecessor prev, or on the queue if that is empty, and describes
// the holder in c. It reports whether a predecessor has already left.
func (cs *claimState) watchAhead(ctx context.Context, c *driver.Claim, prev string) (left bool, err error) {
	if prev == "" {
		if left, err := cs.watchQueue(ctx); left || err != nil {
			return left, err
		}
	} else {
		node, ahead, err := cs.s.Watch(ctx, cs.parent+"/"+prev)
		if errors.Is(err, zk.ErrNoNode) {
			return true, nil
		}
		if err != nil {
			return false, zkclient.Classify(err, cs.parent)
		}
		cs.setWatcher(ahead)
		if !cs.behind(node.Stat) {
			delete(cs.predecessors, prev)
			return true, nil
		}
		if len(cs.predecessors) == 1 {
			describe(c, node)
			return false, nil
		}
	}
	_, _ = cs.holder(ctx, c, maps.Clone(cs.predecessors)) // the holder is only information for people
	return false, nil
}

// watchQueue sets a watch on the queue, which ends when a node comes or goes. It reports
// whether one of the nodes before the claim's has already left.
func (cs *claimState) watchQueue(ctx context.Context) (left bool, err error) {
	names, n, err := cs.s.WatchChildren(ctx, cs.parent)
	switch {
	case errors.Is(err, zk.ErrNoNode):
		return true, nil
	case err != nil:
		return false, zkclient.Classify(err, cs.parent)
	}
	cs.setWatcher(n)
	for name := range cs.predecessors {
		if !slices.Contains(names, name) {
			return true, nil
		}
	}
	return false, nil
}
