package postgres

import (
	"context"
	"slices"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/backoff"
)

// roundKey selects the waiters that poll together.
type roundKey struct{ ttl, pause time.Duration }

// round is one batch of tries on the shared session, and one look at the server's lock table.
type round struct {
	members map[*waiter]*driver.Claim // with their tries, or nil; under waiters.mu, and nil once the round has begun
	looked  bool                      // it reads table: because a member wants that, or has got a lock
	done    chan struct{}             // closed when the tries are answered, and table or err is set
	table   lockTable
	err     error
}

// internalClaim returns a claim for a lock that a waiter takes by itself, whoever is in line for it.
func internalClaim(cs *claimState) *driver.Claim {
	cs.queueKey, cs.lost = cs.key, func(error) {}
	return &driver.Claim{Name: Key(cs.key), Queue: true, Data: cs}
}

// free gives up an internal claim, which may be nil. If the session is slow, that goes on in the background.
func (st *store) free(c *driver.Claim) {
	if c == nil || c.Data == nil || c.Data.(*claimState).s == nil {
		return
	}
	freed := func() bool {
		ctx, cancel := context.WithTimeout(st.life, requestTimeout)
		defer cancel()
		c.Op = driver.Free
		st.Do(ctx, []*driver.Claim{c})
		return c.State == driver.Gone || st.life.Err() != nil
	}
	if !freed() {
		st.bg.Go(func() {
			for !freed() {
				time.Sleep(behindPause)
			}
		})
	}
}

// joinRound adds the waiter to the next round. Without a try it only looks at the holder.
func (p *poller) joinRound(try *driver.Claim) *round {
	ws, key := &p.st.waiters, roundKey{p.ttl, p.pause()}
	ws.mu.Lock()
	defer ws.mu.Unlock()
	r := ws.rounds[key]
	if r == nil {
		r = &round{members: make(map[*waiter]*driver.Claim), done: make(chan struct{})}
		ws.rounds[key] = r
		p.st.bg.Go(func() { r.run(p.st, key) })
	}
	r.members[p.waiter] = try
	r.looked = r.looked || try == nil || !isRecent(p.looked, maxPause)
	return r
}

// leave returns false if the round has begun.
func (r *round) leave(w *waiter) bool {
	w.st.waiters.mu.Lock()
	defer w.st.waiters.mu.Unlock()
	delete(r.members, w)
	return r.members != nil
}

func (r *round) run(st *store, key roundKey) {
	defer close(r.done)
	select {
	case <-time.After(key.pause - backoff.Jitter(key.pause/4)):
	case <-st.life.Done():
	}
	var keys []int64
	var tries []*driver.Claim
	st.waiters.mu.Lock()
	delete(st.waiters.rounds, key)
	for w, try := range r.members {
		if keys = append(keys, w.key, queueKey(w.key)); try != nil {
			tries = append(tries, try)
		}
	}
	r.members = nil
	st.waiters.mu.Unlock()
	if len(keys) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(st.life, requestTimeout)
	defer cancel()
	s, err := st.pool.enter(ctx, key.ttl)
	if r.err = err; err != nil {
		return
	}
	defer st.pool.leave(s)
	if len(tries) > 0 {
		st.pool.join(s, len(tries))
		for _, try := range tries {
			try.Data.(*claimState).s = s
		}
		s.do(ctx, tries)
	}
	if r.looked = r.looked || slices.ContainsFunc(tries, func(c *driver.Claim) bool { return c.State == driver.Granted }); r.looked {
		r.table, r.err = s.lookUp(ctx, keys)
	}
}
