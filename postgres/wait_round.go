package postgres

import (
	"context"
	"slices"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/backoff"
	"github.com/interlock-go/lock/postgres/internal/pgkeys"
)

// roundKey selects the waiters that poll together.
type roundKey struct{ ttl, pause time.Duration }

// round is one batch of tries on the shared session, and one lookup in the server's lock table.
type round struct {
	members map[*waiter]*driver.Claim // each waiter's try, if any; under waiters.mu, and nil once the round has begun
	looked  bool                      // table is read, because a member asked for it or acquired a lock
	done    chan struct{}             // closed when the tries are answered, and table or err is set
	table   lockTable
	err     error
}

// internalClaim returns a claim with which a waiter tries a lock for itself. It ignores the queue lock.
func internalClaim(cs *claimState) *driver.Claim {
	cs.queueKey = cs.key
	cs.lost = func(error) {}
	return &driver.Claim{Name: Key(cs.key), Queue: true, Data: cs}
}

// free releases an internal claim, which may be nil. If the first attempt fails, it retries in the background.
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

// joinRound adds the waiter to the next round. If try is nil, the round only looks up the holders.
func (p *poller) joinRound(try *driver.Claim) *round {
	ws := &p.st.waiters
	key := roundKey{p.ttl, p.pause()}
	ws.mu.Lock()
	defer ws.mu.Unlock()
	r := ws.rounds[key]
	if r == nil {
		r = &round{members: make(map[*waiter]*driver.Claim), done: make(chan struct{})}
		ws.rounds[key] = r
		p.st.bg.Go(func() { r.run(p.st, key) })
	}
	r.members[p.waiter] = try
	needsLookup := try == nil || !isRecent(p.looked, maxPause)
	r.looked = r.looked || needsLookup
	return r
}

// leave removes a waiter from the round. It returns false if the round has already begun.
func (r *round) leave(w *waiter) bool {
	w.st.waiters.mu.Lock()
	defer w.st.waiters.mu.Unlock()
	delete(r.members, w)
	return r.members != nil
}

// begin closes the round to new members, and returns the keys to look up and the tries to send.
func (r *round) begin(ws *waiters, key roundKey) (keys []int64, tries []*driver.Claim) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	delete(ws.rounds, key)
	for w, try := range r.members {
		keys = append(keys, w.key, pgkeys.Queue(w.key))
		if try != nil {
			tries = append(tries, try)
		}
	}
	r.members = nil
	return keys, tries
}

// run sleeps for the pause, sends the tries, and looks up the holders. A grant always needs that
// lookup, which shows whether the lock delay applies.
func (r *round) run(st *store, key roundKey) {
	defer close(r.done)
	select {
	case <-time.After(key.pause - backoff.Jitter(key.pause/4)):
	case <-st.life.Done():
	}
	keys, tries := r.begin(&st.waiters, key)
	if len(keys) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(st.life, requestTimeout)
	defer cancel()
	s, err := st.pool.enter(ctx, key.ttl)
	if err != nil {
		r.err = err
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
	anyGranted := slices.ContainsFunc(tries, func(c *driver.Claim) bool { return c.State == driver.Granted })
	r.looked = r.looked || anyGranted
	if r.looked {
		r.table, r.err = s.lookUp(ctx, keys)
	}
}
