//go:build linux

package operations

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/leader"
)

// election has the candidates for LeaderLock.
type election struct {
	candidates []*candidate
	firstTerm  atomic.Pointer[lock.Handle]
}

// candidate is a call of leader.Run.
type candidate struct {
	resign context.CancelFunc
	role   string // its Locker's owner label
	leads  atomic.Bool
	token  atomic.Int64 // of its latest term
	// refused is set when Run has returned ErrRefused, until another candidate replaces this one.
	refused atomic.Bool
}

func (c *Cell) campaign(role string, l lock.Locker) {
	ctx, cancel := context.WithCancel(c.running)
	me := &candidate{resign: cancel, role: role}
	c.candidates = append(c.candidates, me)
	c.work(func() {
		err := leader.Run(ctx, l, LeaderLock, func(term context.Context, t leader.Term) error {
			h, _ := lock.FromContext(term)
			c.keep(h)
			c.granted(h, c.tokenKind, c.highestToken(LeaderLock))
			c.firstTerm.CompareAndSwap(nil, h)
			me.token.Store(int64(t.Token))
			me.leads.Store(true)
			defer me.leads.Store(false)
			c.awaitLoss(term, h)
			return term.Err()
		}, leader.LockOptions(c.tokenKind.option))
		switch {
		case errors.Is(err, lock.ErrRefused):
			c.observe(observation{outcome: Refused, lock: LeaderLock, detail: "leader.Run ended: " + err.Error()})
			me.refused.Store(true)
		case err != nil || ctx.Err() == nil:
			c.problem("leader.Run ended: %v", err)
		}
	})
}

func (e *election) leader() *candidate {
	for _, candidate := range e.candidates {
		if candidate.leads.Load() {
			return candidate
		}
	}
	return nil
}

// checkTakeover makes the leader resign, and asserts that the standby follows it.
func (c *Cell) checkTakeover() {
	leaderOtherThan := func(old *candidate) (next *candidate) {
		if !eventually(c.freeTimeout(), func() bool {
			c.replaceRefusedCandidates()
			next = c.leader()
			return next != nil && next != old
		}) {
			c.problem("the standby did not take over within %v", c.freeTimeout())
			return nil
		}
		return next
	}
	if first := leaderOtherThan(nil); first != nil {
		first.resign()
		leaderOtherThan(first)
	}
}

// replaceRefusedCandidates does what a supervisor would: it starts them again, with the current URL.
func (c *Cell) replaceRefusedCandidates() {
	for _, candidate := range c.candidates {
		if candidate.refused.Swap(false) {
			c.campaign("restarted", c.open("restarted", c.tokenURL()))
		}
	}
}
