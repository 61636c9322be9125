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

// A dead waiter's node exists until its session expires. So that it does not block the queue for
// that long, a node's version shows whether its claim is still waiting. A waiter writes its node
// after markDelay, and again before it takes the lock. If its turn has come and the node keeps
// waitingVersion, the waiter is dead or disconnected, and a later waiter deletes the node on
// condition of that version. If the first waiter takes the lock at the same moment, either its
// write or the delete fails.
const waitingVersion = int32(1) // a node with any other version may hold the lock

const (
	// markDelay is how long a waiter waits before it writes its node. Most waits are
	// shorter, and save the write.
	markDelay = 100 * time.Millisecond
	// maxTurnTimeout is how long a waiter has to take the lock when its turn has come, in
	// addition to the time that the servers need. The waiter behind a dead one has half
	// as long, and so on, down to minTurnTimeout: waiters often die together.
	maxTurnTimeout = 1500 * time.Millisecond
	minTurnTimeout = 250 * time.Millisecond
	// checkInterval is how often a waiter checks the nodes whose turn has come. In a long queue,
	// waiters far back check less often, so that there are about 50 checks in each checkInterval.
	checkInterval = time.Second
	checkSpacing  = checkInterval / 50
)

// turn is what a waiting claim knows about the claim whose turn it is.
type turn struct {
	marked  bool           // the claim's own node may have waitingVersion
	version int32          // the last known version of the claim's own node
	next    string         // a node whose turn has come, but which still has waitingVersion
	since   driver.Instant // when next was first seen in that state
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

// turnTimeout returns how long p.turn.next may take to write its node before it counts as dead.
func (p *claimState) turnTimeout() time.Duration {
	return max(maxTurnTimeout>>min(p.turn.dead, 8), minTurnTimeout) + 4*p.s.st.client.PeakRTT()
}

// evictDeadWaiter marks the claim's node as waiting on its first call. Later calls delete a
// predecessor whose turn has come but which has not taken the lock within turnTimeout. The delete
// requires waitingVersion, so it never removes a holder. Errors are ignored: the next call retries.
func (p *claimState) evictDeadWaiter(ctx context.Context) {
	t := &p.turn
	if !t.marked {
		t.marked = true
		if _, err := p.s.Multi(ctx, write(p.node, p.data, 0)); err == nil {
			t.version = waitingVersion
		}
		return
	}
	connectedAt, _ := p.s.ConnectedAt()
	interrupted := connectedAt.IsZero() || connectedAt.Sub(t.since) > 0
	if interrupted {
		t.next = "" // that waiter may have been disconnected too, so its timeout restarts
	} else if t.next != "" && t.since.Add(p.turnTimeout()).Reached(driver.Now()) {
		err := p.s.Delete(ctx, p.parent+"/"+t.next, waitingVersion)
		if zkclient.Answered(err) { // without an answer, live waiters may be disconnected too
			t.dead++
		}
		t.next = "" // if the node still exists, its timeout restarts
	}
	p.observeTurn(ctx)
}

// observeTurn sets p.turn.next to a predecessor whose turn has come but which is still marked as
// waiting. The timeout starts when a node is first seen in that state.
func (p *claimState) observeTurn(ctx context.Context) {
	t := &p.turn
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
		exists := stats[i].Czxid != 0
		if exists && stats[i].Version == waitingVersion {
			next = name
			break
		}
	}
	if t.next != next {
		t.next = next
		t.since = driver.Now()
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

// write writes p.data to the node, and raises the node's version above waitingVersion in the same
// transaction. After that no waiter can evict the node.
func (p *claimState) write(ctx context.Context) error {
	t := &p.turn
	for {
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
		ttl, _, _ := strings.Cut(node.Data, " ")
		if strings.HasSuffix(ttl, revoked) { // an earlier attempt took the lock, and Break has revoked it
			p.lost(driver.ErrRevoked)
		}
		t.version = node.Version
	}
}
