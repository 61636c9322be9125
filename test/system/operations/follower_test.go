//go:build linux

package operations

import (
	"errors"
	"sync/atomic"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/leader"
)

func init() { features = append(features, startFollower) }

// follower is a loop over leader.Watch.
type follower struct {
	knows   atomic.Pointer[lock.Entry]
	sawNone atomic.Bool
	refused atomic.Bool // Watch has ended with ErrRefused
}

// startFollower lets the rival follow the election, which has a leader by now.
func startFollower(c *Cell, _ lock.Locker) check {
	if c.action.Unwatched {
		return check{}
	}
	f := new(follower)
	f.follow(c, c.Rival)
	var after lock.Locker
	knowsLeader := func() bool {
		if f.refused.Swap(false) {
			f.follow(c, after)
		}
		e, leads := f.knows.Load(), c.leader()
		return e != nil && leads != nil && e.Owner == leads.role && (e.Token == 0 || e.Token == leads.token.Load())
	}
	c.Await("the follower to know the leader", knowsLeader)
	return check{
		recovered: func(l lock.Locker) {
			after = l
			if h := c.firstTerm.Load(); f.sawNone.Load() && h.Confirm(c.Bounded()) == nil {
				c.problem("the follower saw no leader, although the first still leads")
			}
		},
		last: func() {
			if !eventually(recoveryTimeout, knowsLeader) {
				c.problem("the follower does not know the new leader after %v: it has %+v", recoveryTimeout, f.knows.Load())
			}
		},
	}
}

func (f *follower) follow(c *Cell, l lock.Locker) {
	c.work(func() {
		var last error
		for e, err := range leader.Watch(c.running, l, LeaderLock) {
			last = err
			f.knows.Store(e)
			if e == nil && err == nil {
				f.sawNone.Store(true)
			}
			c.checkError(c.running, "follower", err)
		}
		if errors.Is(last, lock.ErrRefused) {
			f.refused.Store(true)
		} else if c.running.Err() == nil {
			c.problem("leader.Watch ended after: %v", last)
		}
	})
}
