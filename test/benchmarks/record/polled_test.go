package record

import (
	"context"
	"time"
)

// poller is a hold whose library has a call that asks the store whether the lock is still held.
type poller interface {
	poll(ctx context.Context) bool
}

// polled is a scenario in which every holder that can asks the store each time it checks its lock.
func polled(play func(*cell) outcome) func(*cell) outcome {
	return func(c *cell) outcome {
		c.polled = true
		return play(c)
	}
}

// stillHeld is one check of a lock by its holder.
func (c *cell) stillHeld(h hold) bool {
	p, canPoll := h.(poller)
	if !c.polled || !canPoll {
		return h.mine()
	}
	ctx, cancel := context.WithTimeout(c.t.Context(), 2*time.Second)
	defer cancel()
	return p.poll(ctx)
}

func (h ourHold) poll(ctx context.Context) bool { return h.h.Confirm(ctx) == nil }

func (h redsyncHold) poll(ctx context.Context) bool {
	extended, err := h.m.ExtendContext(ctx)
	return err == nil && extended
}

func (h redislockHold) poll(ctx context.Context) bool {
	left, err := h.l.TTL(ctx)
	return err == nil && left > 0
}

func (h mutexHold) poll(ctx context.Context) bool {
	reply, err := h.s.Client().Txn(ctx).If(h.m.IsOwner()).Commit()
	return err == nil && reply.Succeeded
}

func (h sessionHold) poll(ctx context.Context) bool { return h.conn.PingContext(ctx) == nil }
