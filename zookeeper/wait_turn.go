package zookeeper

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/go-zookeeper/zk"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/zookeeper/internal/zkclient"
)

// A dead waiter's node exists until its session ends. So that it does not block the
// others for that long, a node's version shows whether it is still waiting. A waiter
// writes its node after markDelay, and again before it takes the lock. If its turn has
// come and the version still says that it waits, it is dead or cut off, and those behind
// it delete the node in that version. If it takes the lock at the same moment, one of the
// two writes fails.
const waitingVersion = int32(1) // the version of a waiting node; with any other it may have the lock

const (
	// markDelay is how long a waiter waits before it writes its node. Most waits are
	// shorter, and save the write.
	markDelay = 100 * time.Millisecond
	// turnTimeout is how long a waiter has to take the lock when its turn has come, in
	// addition to the time that the servers need. The waiter behind a dead one has half
	// as long, and so on, down to minTurnTimeout: waiters often die together.
	maxTurnTimeout = 1500 * time.Millisecond
	minTurnTimeout = 250 * time.Millisecond
	// checkInterval is how often a waiter checks those whose turn it is. If there are many
	// waiters, those far back check less often, so that there are about 50 checks in each
	// checkInterval.
	checkInterval = time.Second
	checkSpacing  = checkInterval / 50
)

// turn is what a waiting claim knows about the claim whose turn it is.
type turn struct {
	marked  bool           // its own node may have the version waitingVersion
	version int32          // the last known version of its own node
	next    string         // a node that could have the lock, but still has the version waitingVersion
	since   driver.Instant // when next was first seen so
	dead    int            // how many dead nodes in a row were deleted
}

// mustWrite reports whether the claim has to write its node before it takes the lock.
func (t *turn) mustWrite() bool { return t.marked && t.version <= waitingVersion }

// nextCheck returns when to call evictDeadWaiter again.
func (p *claimState) nextCheck() time.Duration {
	switch t := &p.turn; {
	case !t.marked:
		return markDelay
	case t.next != "":
		return max(t.since.Add(p.turnTimeout()).Left(driver.Now()), 0)
	}
	return max(checkInterval, time.Duration(len(p.predecessors))*checkSpacing)
}

func (p *claimState) turnTimeout() time.Duration {
	return max(maxTurnTimeout>>min(p.turn.dead, 8), minTurnTimeout) + 4*p.s.st.client.PeakRTT()
}

// evictDeadWaiter first marks the claim's node as waiting. In later calls it deletes the node
// whose turn has come if that does not take the lock in time. Errors are ignored: the
// next call tries again.
func (p *claimState) evictDeadWaiter(ctx context.Context) {
	t := &p.turn
	if !t.marked {
		t.marked = true
		if _, err := p.s.Multi(ctx, write(p.node, p.data, 0)); err == nil {
			t.version = waitingVersion
		}
		return
	}
	if connectedAt, _ := p.s.ConnectedAt(); connectedAt.IsZero() || connectedAt.Sub(t.since) > 0 {
		t.next = "" // it may have been cut off too, so its time starts again
	} else if t.next != "" && t.since.Add(p.turnTimeout()).Reached(driver.Now()) {
		if zkclient.Answered(p.s.Delete(ctx, p.parent+"/"+t.next, waitingVersion)) { // else the living may be cut off too
			t.dead++
		}
		t.next = "" // if it still exists, its time starts again
	}
	if found, err := p.readQueue(ctx); !found || err != nil {
		return
	}
	names := p.predecessors.turns()
	stats, err := p.s.StatAll(ctx, childPaths(p.parent, names))
	if err != nil {
		return
	}
	next := ""
	for i, name := range names {
		if stats[i].Czxid != 0 && stats[i].Version == waitingVersion {
			next = name
			break
		}
	}
	if t.next != next {
		t.next, t.since = next, driver.Now()
	}
	if next == "" {
		t.dead = 0
	}
}

// takeTurn removes the node's mark as waiting. The error is ErrNoNode if the node was
// deleted before that.
func (p *claimState) takeTurn(ctx context.Context) error {
	if p.turn.mustWrite() {
		return p.write(ctx)
	}
	return nil
}

// write writes p.data to the node, which also removes its mark as waiting.
func (p *claimState) write(ctx context.Context) error {
	for t := &p.turn; ; {
		last := max(t.version, waitingVersion)
		var ops []op
		for v := t.version; v <= last; v++ { // the write that marks it as waiting may still be under way
			ops = append(ops, write(p.node, p.data, v))
		}
		_, err := p.s.Multi(ctx, ops...)
		if err == nil {
			t.version = last + 1
			return nil
		}
		if !errors.Is(err, zk.ErrBadVersion) {
			return err
		}
		node, err := p.s.Get(ctx, p.node)
		if err != nil {
			return err
		}
		if ttl, _, _ := strings.Cut(node.Data, " "); strings.HasSuffix(ttl, revoked) { // by Break, since an earlier copy of the request
			p.lost(driver.ErrRevoked)
		}
		t.version = node.Version
	}
}
