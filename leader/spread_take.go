package leader

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/interlock-go/lock"
)

// How long a process that is not below its share leaves a free name to others. The one that is most
// likely to run it comes first.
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
	due     map[string]time.Time // when to take each whatever the share
	misses  int                  // tries since one of them was last free
	retryAt time.Time            // after an error
}

// noteFree sets when to take name whatever the share: later, if another process is the better place.
func (b *balancer) noteFree(name string, handedOver bool) {
	if _, known := b.free.due[name]; known {
		return
	}
	after, failedMargin := takeFreeAfter, min(b.passInterval()-maxPassPause, longestPause)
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
	case b.count.first.Sub(b.admission.started) >= maxDelay && time.Since(b.count.first) < startDelay:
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
	missing, next := b.missing(), b.countDue
	switch {
	case b.countFailed && !b.members.all.isHeld(): // it cannot lock either
		return next, nil
	case b.countFailed: // nothing else tells this process that another has died
		b.search.prolong(0)
	case b.count.isRecovering() || b.isCountStale():
		return b.takeLost(ctx, missing)
	case b.hasShare() && missing == 0 || !b.search.isFast():
		b.search.lost = nil
	}
	if time.Now().Before(b.free.retryAt) {
		return b.takeFound(ctx, missing)
	}
	var overdue, others []string
	for name, due := range b.free.due {
		next = earlier(next, due)
		if missing > 0 && !b.failed.avoids(name) {
			others = append(others, name)
		} else if !time.Now().Before(due) {
			overdue = append(overdue, name)
		}
	}
	switch {
	case len(others) > 0:
		_, err := b.takeKnown(ctx, others, missing)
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
	if b.free.misses += len(names); len(taken) > 0 || len(b.free.due) == 0 {
		b.free.misses = 0
	}
	if err != nil {
		b.search.failures++
		b.free.retryAt = time.Now().Add(pollInterval)
	}
	return taken, err
}

// takeLost is for the time after an outage, in which other free names are left to those that had them.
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
	var due time.Time
	switch {
	case !s.isFast() && b.hasShare() && len(b.workers.running()) < b.share():
		due = s.lastBatch.Add(pollInterval)
	case !s.isFast():
		due = s.lastBatch.Add(idleInterval)
	case missing > 0:
		due = s.due
	case len(s.queue) > 0: // those that are still below their share go first
		due = later(s.due, s.lastTake.Add(time.Duration(len(b.names))*searchTimePerName))
	case !s.began.Before(s.restarted): // it only looks for names that become free late
		due = later(s.due, s.lastPass.Add(b.passInterval()+maxPassPause))
	default:
		due = later(s.due, s.lastPass.Add(b.passInterval()))
	}
	if time.Now().Before(due) {
		return due, nil
	}
	if len(s.queue) == 0 {
		s.beginPass(b.untaken(b.names))
	}
	taken, err := b.try(ctx, b.untaken(s.batch(missing, len(b.workers.byName))), missing)
	s.record(len(taken), err != nil)
	return time.Now(), err
}

// untaken returns those of names that a pass should try. Trying a free name again would hide it
// from a process that needs it.
func (b *balancer) untaken(names []string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool {
		_, known := b.free.due[name]
		return b.workers.byName[name] != nil || !b.names.has(name) || known && !b.search.lost[name] && !b.failed.avoids(name)
	})
}

// try starts work on at most limit of the names, and notes which of the others are free.
func (b *balancer) try(ctx context.Context, names []string, limit int) (taken []string, failure error) {
	b.workers.try(ctx, names, len(b.names) <= maxLabelled, func(name string, err error) (start bool) {
		due, known := b.free.due[name]
		switch {
		case err == nil && len(taken) < limit && (known && !time.Now().Before(due) || !b.failed.avoids(name)):
			taken, start = append(taken, name), true
			delete(b.search.lost, name)
			delete(b.free.due, name)
		case err == nil && !b.search.isFast(): // its holder may have died, and still be counted
			b.search.repeatAt = cmp.Or(b.search.repeatAt, time.Now().Add(b.members.ttl/3))
		case err == nil:
			b.noteFree(name, false)
		case errors.Is(err, lock.ErrHeld):
			delete(b.free.due, name)
		default:
			failure = worse(failure, err)
		}
		return start && ctx.Err() == nil
	})
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	return taken, failure
}
