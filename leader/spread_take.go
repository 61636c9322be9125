package leader

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/interlock-go/lock"
)

// How long a process that is not below its share leaves a free name to others. The process that is
// most likely to run it successfully waits least.
const (
	takeFreeAfter          = 2500 * time.Millisecond
	takeBackAfter          = 4 * time.Second // a name that it has handed over
	takeUncountedAfter     = 5 * time.Second
	takeFailedAfter        = 8 * time.Second // a name that has failed in this process
	takeOnFailingHostAfter = 12 * time.Second
	// searchTimePerName is added to these for each name in the list.
	searchTimePerName = time.Millisecond
	// tryInterval limits the tries of all processes that are not below their share, together.
	tryInterval = 4 * time.Millisecond
)

// freeNames is the state of rule 2: the names that were free when this process last knew.
type freeNames struct {
	due     map[string]time.Time // when to take each name, even above the share
	misses  int                  // the number of tries since one of these names was last taken
	retryAt time.Time            // when to try again after an error
}

// noteFree schedules when to take a free name even above the share. The delay is longer if a peer is
// better suited to run it.
func (b *balancer) noteFree(name string, handedOver bool) {
	if _, known := b.free.due[name]; known {
		return
	}
	after := takeFreeAfter
	failedMargin := min(b.passInterval()-maxPassPause, longestPause)
	switch {
	case b.failed.avoids(name):
		after = takeFailedAfter + failedMargin
		b.search.prolong(after) // another process may take it and give it up meanwhile
	case handedOver:
		after = takeBackAfter
	case b.failsEverything():
		after = takeOnFailingHostAfter + failedMargin
	case !b.hasShare():
		after = takeUncountedAfter
	case b.count.firstAccepted.Sub(b.admission.started) >= maxDelay && time.Since(b.count.firstAccepted) < startDelay:
		after = maxDelay // processes keep starting, and the later ones are still counting
	}
	b.free.due[name] = time.Now().Add(after + time.Duration(len(b.names))*searchTimePerName)
}

// passInterval is the least time between two passes of a process that is not below its share.
func (b *balancer) passInterval() time.Duration {
	return max(maxPassPause, time.Duration(len(b.names)*b.count.n)*tryInterval)
}

// take tries one batch of names, if one is due. It returns when to call it again.
func (b *balancer) take(ctx context.Context) (time.Time, error) {
	missing := b.missing()
	next := b.countDue
	switch {
	case b.countFailed && !b.members.all.isHeld(): // acquiring a name would fail too
		return next, nil
	case b.countFailed: // nothing else tells this process that another has died
		b.search.prolong(0)
	case b.count.isRecovering() || b.isCountStale():
		return b.takeLost(ctx, missing)
	case b.hasShare() && missing == 0, !b.search.isFast():
		b.search.lost = nil
	}
	if time.Now().Before(b.free.retryAt) {
		return b.takeFound(ctx, missing)
	}
	var overdue, withinShare []string
	for name, due := range b.free.due {
		next = earlier(next, due)
		if missing > 0 && !b.failed.avoids(name) {
			withinShare = append(withinShare, name)
		} else if !time.Now().Before(due) {
			overdue = append(overdue, name)
		}
	}
	switch {
	case len(withinShare) > 0:
		_, err := b.takeKnown(ctx, withinShare, missing)
		return time.Now(), err
	case len(overdue) > 0:
		taken, err := b.takeKnown(ctx, overdue, len(overdue))
		for _, name := range taken {
			b.noteLeftOver(ctx, name)
		}
		return time.Now(), err
	}
	due, err := b.takeFound(ctx, missing)
	return earlier(due, next), err
}

// takeKnown tries a batch of names that are in b.free.
func (b *balancer) takeKnown(ctx context.Context, names []string, limit int) ([]string, error) {
	slices.Sort(names) // so that the simulator's seed decides the order
	names = shuffled(names)[:min(len(names), limit+b.free.misses, b.search.largestBatch())]
	taken, err := b.try(ctx, names, limit)
	b.free.misses += len(names)
	if len(taken) > 0 || len(b.free.due) == 0 {
		b.free.misses = 0
	}
	if err != nil {
		b.search.failures++
		b.free.retryAt = time.Now().Add(pollInterval)
	}
	return taken, err
}

// takeLost tries only the names that this process has lost. After an outage, other free names are
// left to their former leaders.
func (b *balancer) takeLost(ctx context.Context, missing int) (time.Time, error) {
	s := &b.search
	s.restart(b.searchTime())
	clear(b.free.due)
	lost := slices.DeleteFunc(b.untaken(b.names), func(name string) bool { return !s.lost[name] })
	if missing == 0 || len(lost) == 0 {
		return b.countDue, nil
	}
	taken, err := b.try(ctx, shuffled(lost)[:min(len(lost), maxBatch)], missing)
	if len(taken) == 0 {
		return time.Now().Add(minPassPause), err
	}
	return time.Now(), err
}

// takeFound tries the next batch of the search.
func (b *balancer) takeFound(ctx context.Context, missing int) (time.Time, error) {
	s := &b.search
	if !s.repeatAt.IsZero() && time.Now().After(s.repeatAt) {
		s.repeatAt = time.Time{}
		s.restart(0)
	}
	if due := b.nextBatchAt(missing); time.Now().Before(due) {
		return due, nil
	}
	if len(s.queue) == 0 {
		s.beginPass(b.untaken(b.names))
	}
	batch := s.batch(missing, len(b.workers.byName))
	taken, err := b.try(ctx, b.untaken(batch), missing)
	s.record(len(taken), err != nil)
	return time.Now(), err
}

// nextBatchAt returns when the next batch of the search is due.
func (b *balancer) nextBatchAt(missing int) time.Time {
	s := &b.search
	switch {
	case !s.isFast() && b.hasShare() && len(b.workers.running()) < b.share():
		return s.lastBatch.Add(pollInterval)
	case !s.isFast():
		return s.lastBatch.Add(idleInterval)
	case missing > 0:
		return s.due
	case len(s.queue) > 0: // the peers that are still below their share go first
		return later(s.due, s.lastTake.Add(time.Duration(len(b.names))*searchTimePerName))
	case !s.began.Before(s.restarted): // a repeated pass only looks for names that become free late
		return later(s.due, s.lastPass.Add(b.passInterval()+maxPassPause))
	default:
		return later(s.due, s.lastPass.Add(b.passInterval()))
	}
}

// untaken returns the names that a pass should try. Trying a free name again would hide it
// from a process that needs it.
func (b *balancer) untaken(names []string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool {
		_, known := b.free.due[name]
		leftToPeers := known && !b.search.lost[name] && !b.failed.avoids(name)
		return b.workers.byName[name] != nil || !b.names.contains(name) || leftToPeers
	})
}

// try starts work on at most limit of the names, and notes which of the others are free.
func (b *balancer) try(ctx context.Context, names []string, limit int) (taken []string, failure error) {
	b.workers.try(ctx, names, len(b.names) <= maxLabelled, func(name string, err error) (start bool) {
		due, known := b.free.due[name]
		overdue := known && !time.Now().Before(due)
		eligible := overdue || !b.failed.avoids(name)
		switch {
		case err == nil && len(taken) < limit && eligible:
			taken = append(taken, name)
			start = true
			delete(b.search.lost, name)
			delete(b.free.due, name)
		case err == nil && !b.search.isFast(): // its holder may have died, and still be counted
			b.search.repeatAt = cmp.Or(b.search.repeatAt, time.Now().Add(b.members.ttl/3))
		case err == nil:
			b.noteFree(name, false)
		case errors.Is(err, lock.ErrHeld):
			delete(b.free.due, name)
		default:
			failure = worstError(failure, err)
		}
		return start && ctx.Err() == nil
	})
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	return taken, failure
}
