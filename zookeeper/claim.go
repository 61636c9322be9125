package zookeeper

import (
	"context"
	"sync"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/zookeeper/internal/zkclient"
)

// claimState is a claim's node in one session. Once the claim is granted, only free changes the
// state. Renewals read s and node at the same time.
type claimState struct {
	s      *session
	id     string
	others int    // see driver.Claim
	parent string // the node of the name
	size   int    // what it has reserved in the session's pool
	lost   func(error)
	left   sync.Once

	node         string            // its path; if empty there is none, or perhaps one if inDoubt is set
	data         string            // its content
	zxid         int64             // of the node's creation
	predecessors predecessors      // the claims before it; nil if not known yet
	ahead        *zkclient.Watcher // the watch that the claim waits for; nil before the first wait
	inDoubt      bool              // a request to create or delete the node had no answer
	turn         turn
	slot         int // its slot number, if the lock has slots

	madeParent bool // it created the container
	released   bool // markReleased has had its answer

	retirement  *time.Timer    // see retireLater
	deniedSince driver.Instant // see leaveDenied
}

// enter returns the claim's state. If the claim has none, or one in an ended session, it
// gets a new state in the session of its TTL.
func (st *store) enter(ctx context.Context, c *driver.Claim) (*claimState, error) {
	old, _ := c.Data.(*claimState)
	if old != nil && !old.s.Expired() {
		return old, nil
	}
	parent := st.queue(c.Name)
	size := len(parent) + len(c.ID) + nodeOverhead
	pool := st.reserve(size)
	s, err := pool.Enter(ctx, c.TTL)
	if err != nil {
		st.unreserve(pool, size)
		return old, err
	}
	cs := &claimState{s: s, id: c.ID, others: c.Others, parent: parent, size: size, lost: c.Lost}
	if old != nil {
		old.leave()
		cs.inDoubt = true // the servers may still have its node from the earlier session
	}
	c.Data = cs
	return cs, nil
}

// leave removes the claim from its session, once nothing of it is at the servers, or only the session's
// end can remove it.
func (cs *claimState) leave() {
	cs.left.Do(func() {
		if cs.retirement != nil {
			cs.retirement.Stop()
		}
		cs.setWatcher(nil)
		cs.s.removeLock(cs)
		cs.s.pruneLater(cs.parent, cs.madeParent)
		cs.s.pool.Leave(cs.s)
		cs.s.st.unreserve(cs.s.pool, cs.size)
	})
}
