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
func (cs *claimState) nextCheck() time.Duration {
	switch t := &cs.turn; {
	case !t.marked:
		return markDelay
	case t.next != "":
		return max(t.since.Add(cs.turnTimeout()).Left(driver.Now()), 0)
	}
	return max(checkInterval, time.Duration(len(cs.predecessors))*checkSpacing)
}

// turnTimeout returns how long cs.turn.next may take to write its node before it counts as dead.
func (cs *claimState) turnTimeout() time.Duration {
	return max(maxTurnTimeout>>min(cs.turn.dead, 8), minTurnTimeout) + 4*cs.s.st.client.PeakRTT()
}

// evictDeadWaiter marks the claim's node as waiting on its first call. Later calls delete a
// predecessor whose turn has come but which has not taken the lock within turnTimeout. The delete
// requires waitingVersion, so it never removes a holder. Errors are ignored: the next call retries.
func (cs *claimState) evictDeadWaiter(ctx context.Context) {
	t := &cs.turn
	if !t.marked {
		t.marked = true
		if _, err := cs.s.Multi(ctx, write(cs.node, cs.data, 0)); err == nil {
			t.version = waitingVersion
		}
		return
	}
	connectedAt, _ := cs.s.ConnectedAt()
	interrupted := connectedAt.IsZero() || connectedAt.Sub(t.since) > 0
	if interrupted {
		t.next = "" // that waiter may have been disconnected too, so its timeout restarts
	} else if t.next != "" && t.since.Add(cs.turnTimeout()).Reached(driver.Now()) {
		err := cs.s.Delete(ctx, cs.parent+"/"+t.next, waitingVersion)
		if zkclient.Answered(err) { // without an answer, live waiters may be disconnected too
			t.dead++
		}
		t.next = "" // if the node still exists, its timeout restarts
	}
	cs.observeTurn(ctx)
}

// observeTurn sets cs.turn.next to a predecessor whose turn has come but which is still marked as
// waiting. The timeout starts when a node is first seen in that state.
func (cs *claimState) observeTurn(ctx context.Context) {
	t := &cs.turn
	if found, err := cs.readQueue(ctx); !found || err != nil {
		return
	}
	names := cs.predecessors.turns()
	stats, err := cs.s.StatAll(ctx, childPaths(cs.parent, names))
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
func (cs *claimState) takeTurn(ctx context.Context) error {
	if cs.turn.mustWrite() {
		return cs.write(ctx)
	}
	return nil
}

// write writes cs.data to the node, and raises the node's version above waitingVersion in the same
// transaction. After that no waiter can evict the node.
func (cs *claimState) write(ctx context.Context) error {
	t := &cs.turn
	for {
		last := max(t.version, waitingVersion)
		var ops []op
		for v := t.version; v <= last; v++ { // the write that marks it as waiting may still be under way
			ops = append(ops, write(cs.node, cs.data, v))
		}
		_, err := cs.s.Multi(ctx, ops...)
		if err == nil {
			t.version = last + 1
			return nil
		}
		if !errors.Is(err, zk.ErrBadVersion) {
			return err
		}
		node, err := cs.s.Get(ctx, cs.node)
		if err != nil {
			return err
		}
		ttl, _, _ := strings.Cut(node.Data, " ")
		if strings.HasSuffix(ttl, revoked) { // an earlier attempt took the lock, and Break has revoked it
			cs.lost(driver.ErrRevoked)
		}
		t.version = node.Version
	}
}
