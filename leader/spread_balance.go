package leader

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"time"

	"github.com/interlock-go/lock"
)

// The rules of Spread. Processes with the same list are peers.
//
//  1. Each name is an ordinary lock. The other rules only decide who tries it, so a mistake in
//     them cannot cost exclusion.
//  2. With n names and m peers, each has a share of n/m, and one more if it holds one of the n%m
//     extra locks. So the shares of the peers add up to their whole list, whoever else is in the group.
//  3. A process above its share tries for an extra lock, and then stops its newest work. No name is
//     given up for any other reason.
//  4. A process below its share searches for free names. It leaves the first chance to a process
//     that had the name before an outage, or that has another list and fewer names.
//  5. While the peers cannot be counted, no work is stopped and no further name is taken.

const (
	// recountInterval replaces pollInterval while a count is not accepted yet.
	recountInterval = 250 * time.Millisecond
	// rolloutDelay is how long a process with another list and fewer names has the first chance.
	rolloutDelay = 2 * time.Second
	// idleExtraInterval is how often the extra locks are tried although nothing has changed.
	idleExtraInterval = 30 * time.Second
)

// balancer applies the rules for one call of Spread, in one goroutine.
type balancer struct {
	names   []string // in order
	hung    []string // those that are left out of the list for now
	log     *slog.Logger
	members *membership
	workers *workers
	count   peerCount
	search  search

	countDue     time.Time
	extraTried   time.Time
	failed       time.Time // when a request last failed
	afterRollout delay
}

func (b *balancer) run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer func() {
		cancel()
		b.members.leavePeers(ctx)
		b.workers.wait()
		b.members.group.release(ctx) // last, so that the others search again for names that stopped late
	}()
	for {
		due, err := b.step(ctx)
		switch {
		case ctx.Err() != nil:
			return nil
		case err == nil:
		case !isTemporary(err) && !b.survivesRefusal(err):
			return err
		default:
			if time.Since(b.failed) > time.Minute {
				b.log.WarnContext(ctx, "leader: cannot balance the names, retrying", "err", err)
			}
			b.failed = time.Now()
		}
		b.sleep(ctx, due)
	}
}

// survivesRefusal reports whether err is a refusal of a process that still leads. Held locks may
// outlast a password or a right, and a leader in Run goes on too.
func (b *balancer) survivesRefusal(err error) bool {
	return errors.Is(err, lock.ErrRefused) && b.held() > 0
}

// sleep returns at the time due, or sooner if there is a reason for another step.
func (b *balancer) sleep(ctx context.Context, due time.Time) {
	for {
		select {
		case w := <-b.workers.ended:
			delete(b.workers.byName, w.name)
			if w.stopped.IsZero() {
				b.search.addLost(w.name)
			} else if time.Since(w.stopped) > stopWithin {
				b.members.group.release(ctx) // until the next count: a change restarts the others' search
			}
			b.search.restart(b.searchTime())
			due = time.Now().Add(shortestPause / 10) // many end together
			continue
		case <-b.members.peers.ended():
			b.members.peers.release(ctx)
			b.countDue = time.Now()
		case <-time.After(time.Until(due)):
		case <-ctx.Done():
		}
		return
	}
}

// step returns the time of the next step.
func (b *balancer) step(ctx context.Context) (time.Time, error) {
	if !time.Now().Before(b.countDue) {
		if err := b.recount(ctx); err != nil {
			b.count.interrupted, b.countDue = true, time.Time{} // each step begins with a count
			return time.Now().Add(pollInterval / 2), err
		}
	}
	if b.count.n == 0 {
		return b.countDue, nil
	}
	if err := b.updateExtra(ctx); err != nil {
		return b.countDue, err
	}
	if b.isCountStale() { // the try hung through an outage, and may have taken a peer's lock
		b.members.limitExtra(ctx, 0)
		return b.countDue, nil
	}
	if !b.count.isRecovering() {
		b.workers.stopAbove(b.share())
	}
	return b.take(ctx)
}

// recount reads who is in the group, and restarts the search if that has changed.
func (b *balancer) recount(ctx context.Context) error {
	b.leaveOutHung(ctx)
	m := b.members
	if m.peers.handle.Err() != nil {
		b.count.interrupted = true
	}
	if err := m.join(ctx); err != nil {
		return err
	}
	changed, err := m.read(ctx, &m.peers)
	if err != nil {
		return err
	}
	if b.isCountStale() { // also if no request failed, or the last outage has just ended
		b.count.interrupted, b.count.afterOutage = true, delay{}
	}
	before, interval := b.count, recountInterval
	if b.count.observe(max(1, len(m.peers.holders)), time.Now()) {
		interval = pollInterval
		changed = changed || before.interrupted || before.n != b.count.n
	}
	b.countDue = time.Now().Add(interval)
	if b.count.n == 0 || !changed && b.held() >= b.share() {
		return nil
	}
	groupChanged, err := m.read(ctx, &m.group)
	if changed || groupChanged {
		b.search.restart(b.searchTime())
		b.afterRollout.start(rolloutDelay)
	}
	return err
}

// isCountStale reports whether the last count is so old that the locks of live peers may have expired.
func (b *balancer) isCountStale() bool {
	return time.Since(b.count.seenAt) >= max(b.members.peers.handle.TTL()/2, 3*pollInterval)
}

// leaveOutHung takes the names whose work hangs out of this process's list, so that rule 2 gives
// them to others.
func (b *balancer) leaveOutHung(ctx context.Context) {
	hung := b.workers.hungNames()
	if slices.Equal(hung, b.hung) {
		return
	}
	b.hung, b.count = hung, peerCount{}
	b.members.leavePeers(ctx)
	b.members.peers.name = b.members.peersName(slices.DeleteFunc(slices.Clone(b.names), func(name string) bool {
		_, found := slices.BinarySearch(hung, name)
		return found
	}))
}

// searchTime is how long after a change names may still become free. The locks of a dead process
// expire as far apart as it renewed them.
func (b *balancer) searchTime() time.Duration {
	return b.members.peers.handle.TTL()/2 + stopWithin
}

func (b *balancer) listed() int { return len(b.names) - len(b.hung) }

// held includes the names whose work was stopped, and has not returned.
func (b *balancer) held() int { return len(b.workers.byName) - len(b.hung) }

func (b *balancer) share() int {
	if b.members.extra != nil {
		return b.listed()/b.count.n + 1
	}
	return b.listed() / b.count.n
}

// updateExtra gives up or tries for an extra lock.
func (b *balancer) updateExtra(ctx context.Context) error {
	remainder := b.listed() % b.count.n
	b.members.limitExtra(ctx, remainder)
	if b.members.extra != nil || !b.wantsExtra() {
		return nil
	}
	b.extraTried = time.Now()
	return b.members.tryExtra(ctx, remainder)
}

// wantsExtra lets those go first that have a name of the remainder, or had one before an outage.
func (b *balancer) wantsExtra() bool {
	interval := idleExtraInterval
	if b.search.isFast() {
		interval = pollInterval / 2
	}
	switch {
	case len(b.workers.running()) > b.share():
		return true
	case b.held() < b.share() || time.Since(b.extraTried) < interval:
		return false
	case b.count.isRecovering():
		return len(b.search.lost) > 0
	}
	return b.count.seen == b.count.n && time.Since(b.count.grew) >= pollInterval
}

// take tries one batch of names, if some are missing. It returns the time of the next step.
func (b *balancer) take(ctx context.Context) (time.Time, error) {
	s, share := &b.search, b.share()
	if b.afterRollout.lasts() && b.members.listsDiffer() && !b.count.isRecovering() {
		share = min(share, (b.listed()-1)/len(b.members.group.holders)+1)
	}
	missing := share - b.held()
	if !b.count.isRecovering() && (missing <= 0 || !s.isFast()) {
		s.lost = nil
	}
	switch {
	case missing <= 0:
		s.queue = nil
		return b.countDue, nil
	case time.Now().Before(s.due):
		return slices.MinFunc([]time.Time{s.due, b.countDue}, time.Time.Compare), nil
	case len(s.queue) == 0:
		s.beginPass(b.workers.without(b.names), b.count.isRecovering())
	}
	taken, err := b.workers.take(ctx, s.batch(missing, b.held()), missing)
	if len(taken) > 0 {
		if !s.isFast() { // a process may be leaving, which the group's lock shows only later
			b.afterRollout.start(rolloutDelay)
		}
		s.speedUp(b.searchTime())
	}
	s.record(taken, err != nil, b.countDue)
	return time.Now(), err
}
