package lease

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/backoff"
)

const (
	leastMaxPoll = 250 * time.Millisecond // see Config.MaxPoll

	// maxWatch is how long a waiter relies on a watch. No event says that an entry expired.
	maxWatch = 2 * time.Second
)

// pace is the timing of a waiter. The comments have the values for leastMaxPoll.
type pace struct {
	minPoll      time.Duration // 2 ms
	pollPerPlace time.Duration // 5 ms: the shortest turn that it expects of each one before it
	maxFirstPoll time.Duration // 100 ms: of the first waiter
	maxPoll      time.Duration // 250 ms
	minOffer     time.Duration // 1 s: how long it may take to claim the lock, on a fast network
	waiterTTL    time.Duration // 15 s, or the lock's TTL: the life of its entry
}

// paceOf polls faster than Config.MaxPoll for a short TTL, since polls also renew the waiter's entry.
func (c *Config) paceOf(claim *driver.Claim) pace {
	poll := min(max(claim.TTL/8, leastMaxPoll), c.MaxPoll)
	return pace{
		minPoll: poll / 125, pollPerPlace: poll / 50, maxFirstPoll: poll * 2 / 5, maxPoll: poll,
		minOffer: 2 * (poll + leastMaxPoll), waiterTTL: min(claim.TTL, 60*poll),
	}
}

// nextAttempt returns the longest pause before a waiter asks again.
func (s *Store) nextAttempt(c *driver.Claim, e *edit) time.Duration {
	ahead, p := indexOf(e.Waiters, c.ID), s.config.paceOf(c)
	if ahead < 0 {
		return p.maxPoll + backoff.Jitter(p.maxPoll)
	}
	if s.watcher == nil {
		admitted, _ := e.admitted(0)
		return max(stateOf(c).pollInterval(p, ahead, admitted, c.Others)-e.base.took, time.Microsecond)
	}
	pause := min(maxWatch, p.waiterTTL/4)
	for _, entry := range slices.Concat(e.Holders, e.Waiters[:ahead]) {
		pause = min(pause, time.Duration(entry.Until-e.latest)*time.Millisecond)
	}
	return max(pause, p.maxFirstPoll)
}

// pollInterval is short near the front of a queue that moves, and grows while it stands still. It
// includes the time of a read.
func (state *claimState) pollInterval(p pace, ahead, admitted, others int) time.Duration {
	now := driver.Now()
	if state.advanced.IsZero() || state.ahead != ahead {
		state.ahead, state.advanced = ahead, now
	}
	still := now.Sub(state.advanced)
	if ahead == 0 {
		return min(max(still/4, p.minPoll), p.maxFirstPoll)
	}
	places := max(ahead-admitted, 1)
	turns := 1 + (places-1)/(min(others, MaxWaiters)+1) // all slots of a semaphore may become free at once
	return min(max(time.Duration(turns)*still/2, time.Duration(places)*p.pollPerPlace), p.maxPoll)
}

// isDue reports whether a waiter's turn has come, or its entry is gone.
func (r *Record) isDue(id string) bool {
	admitted, _ := r.admitted(0)
	return indexOf(r.Waiters, id) < admitted
}

// Wait implements [driver.Waiter].
func (s *Store) Wait(ctx context.Context, c *driver.Claim) {
	key := Key(s.config.Prefix, c.Name)
	switch {
	case c.State != driver.Queued:
		<-ctx.Done()
	case s.watcher == nil:
		s.local.wait(ctx, key, c.ID)
	default:
		ctx, wake := context.WithCancel(ctx)
		go s.watch(ctx, wake, s.config.storedKey(key), c.ID, stateOf(c).last.Load().version) // a client may hang, as in a login
		<-ctx.Done()
	}
}

func (s *Store) watch(ctx context.Context, wake context.CancelFunc, key, id, version string) {
	defer wake()
	for data, err := range s.watcher.Watch(ctx, key, version) {
		if err != nil {
			break
		}
		if r, err := Decode(data); err != nil || r.isDue(id) {
			return
		}
	}
	backoff.Sleep(ctx, s.config.MaxPoll) // without a watch, poll
}

// localWaiters lets a release wake the waiters of the same Store before their next poll.
type localWaiters struct {
	mu    sync.Mutex
	byKey map[string]map[string]context.CancelFunc // then by the claim's ID
}

func (l *localWaiters) wait(ctx context.Context, key, id string) {
	ctx, wake := context.WithCancel(ctx)
	defer wake()
	l.mu.Lock()
	if l.byKey == nil {
		l.byKey = make(map[string]map[string]context.CancelFunc)
	}
	if l.byKey[key] == nil {
		l.byKey[key] = make(map[string]context.CancelFunc)
	}
	l.byKey[key][id] = wake
	l.mu.Unlock()

	<-ctx.Done()

	l.mu.Lock()
	defer l.mu.Unlock()
	if delete(l.byKey[key], id); len(l.byKey[key]) == 0 {
		delete(l.byKey, key)
	}
}

// wake wakes the waiters whose turn has come, or all if r is too old to tell.
func (l *localWaiters) wake(key string, r *Record, all bool) {
	admitted, _ := r.admitted(0)
	l.mu.Lock()
	defer l.mu.Unlock()
	for id, wake := range l.byKey[key] {
		if all || indexOf(r.Waiters[:admitted], id) >= 0 {
			wake()
		}
	}
}
