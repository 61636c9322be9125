package leader

import (
	"cmp"
	"context"
	"slices"
	"time"
)

const (
	// reportShortAfter is how long a process asks in vain before it logs that.
	reportShortAfter = 15 * time.Second
	// After names were not taken, those that still ask wait for a time that grows between these.
	minHandOverPause = time.Minute
	maxHandOverPause = 10 * time.Minute
)

// shares is the state of rule 3.
type shares struct {
	extraTried time.Time
	shrank     time.Time // when the list did, unless it has grown since

	askAt    time.Time // zero unless this process is below its share
	reported bool      // that it stays so

	handedOver map[string]bool // since a process last began to ask
	handedAt   time.Time       // the first of them
	refusal    growingPause    // begins when a name stays free after that
}

// hasShare reports whether this process is counted, and knows among how many.
func (b *balancer) hasShare() bool {
	return b.members.active.isHeld() && b.count.n > 0 && !b.countFailed && !b.isCountStale()
}

func (b *balancer) share() int {
	if b.members.extra != nil {
		return len(b.names)/b.count.n + 1
	}
	return len(b.names) / b.count.n
}

// load is the number of names that count towards the share. Their work need not run.
func (b *balancer) load() (n int) {
	for name, w := range b.workers.byName {
		if !w.stopped || b.names.has(name) {
			n++
		}
	}
	for name := range b.failed.until {
		if b.failed.avoids(name) && b.workers.byName[name] == nil {
			n++
		}
	}
	return n
}

// missing is how many names this process takes as soon as it finds them.
func (b *balancer) missing() int {
	// If work fails everywhere, names return to where they were, and do not pile up on one process.
	if !b.hasShare() || time.Since(b.announcedAt) < takeOnFailingHostAfter && b.failsEverything() {
		return 0
	}
	return max(0, b.share()-b.load())
}

// resize leaves the extra locks of a shorter list to those that have a name for one.
func (b *balancer) resize(ctx context.Context, before int) {
	b.shares.extraTried = time.Time{}
	switch {
	case len(b.names) > before:
		b.shares.shrank = time.Time{}
	case len(b.names) < before:
		b.shares.shrank = time.Now()
		if b.missing() > 0 {
			b.members.limitExtra(ctx, 0)
		}
	}
}

// balance updates the share, and stops the work above it if another process asks for names.
func (b *balancer) balance(ctx context.Context) error {
	if !b.hasShare() {
		return nil
	}
	m, remainder := b.members, len(b.names)%b.count.n
	m.limitExtra(ctx, remainder)
	asked, err := b.isAsked(ctx)
	if err != nil {
		return err
	}
	if tries := b.extraTries(remainder, asked); tries > 0 {
		b.shares.extraTried = time.Now()
		if err := m.tryExtra(ctx, newRand().Perm(remainder)[:tries]); err != nil {
			return err
		}
		if b.isCountStale() { // the try hung through an outage, and may have taken a peer's lock
			m.limitExtra(ctx, 0)
		}
	}
	if asked && b.hasShare() {
		b.handOver()
	}
	return nil
}

// extraTries is how many extra locks to try now. Those go first that run a name of the remainder,
// or had one before an outage.
func (b *balancer) extraTries(remainder int, asked bool) int {
	if b.members.extra != nil || remainder == 0 || b.load() < b.share() {
		return 0
	}
	above, since := b.healthy() > b.share(), time.Since(b.shares.extraTried)
	unchanged := time.Since(later(b.groupChanged, b.listChanged))
	switch {
	case above && asked:
		return remainder
	case since < pollInterval/2:
		return 0
	case above:
	case b.count.isRecovering():
		if len(b.search.lost) > 0 {
			return remainder
		}
		return 0
	case time.Since(b.count.grew) < pollInterval+recountInterval || time.Since(b.shares.shrank) < settleTime:
		return 0
	case unchanged > settleTime && !b.shares.extraTried.Before(b.members.active.readAt):
		return 0 // a peer with a newer count may have released one
	}
	switch {
	case unchanged < b.searchTime() || b.search.isRecent():
		return remainder
	case since >= idleInterval:
		return 1
	}
	return 0
}

// isAsked reports whether this process has names to spare, and another may take them. It reads once
// for each count.
func (b *balancer) isAsked(ctx context.Context) (bool, error) {
	m := b.members
	if len(b.workers.running()) <= b.share() || b.count.isRecovering() || !m.wanted.readAt.Before(m.active.readAt) {
		return false, nil
	}
	askers, err := m.read(ctx, &m.wanted)
	if askers.joined > 0 {
		b.shares.handedOver = nil
		b.shares.refusal.end()
	}
	return err == nil && m.wanted.others() > 0 && !b.shares.refusal.lasts(), err
}

// handOver stops the work above the share: first what fails, then the newest, and last what no other
// process has wanted.
func (b *balancer) handOver() {
	all := b.workers.running()
	if len(all) <= b.share() {
		return
	}
	rank := make(map[*worker]int, len(all))
	for _, w := range all {
		switch {
		case b.isFailing(w):
			rank[w] = 1
		case w.leftOver:
			rank[w] = -1
		}
	}
	slices.SortFunc(all, func(v, w *worker) int { return cmp.Or(rank[v]-rank[w], v.number-w.number) })
	if b.shares.handedOver == nil {
		b.shares.handedOver, b.shares.handedAt = make(map[string]bool), time.Now()
	}
	for _, w := range all[b.share():] {
		b.shares.handedOver[w.name] = true
		w.stop()
	}
}

// noteLeftOver is for a name that this process took only because no other did. Those that ask may
// be dead, or have another list.
func (b *balancer) noteLeftOver(ctx context.Context, name string) {
	b.workers.byName[name].leftOver = true
	// Just after the first hand-over, the name was seen free before that, and has not stayed so.
	if s := &b.shares; s.handedOver != nil && time.Since(s.handedAt) >= takeFreeAfter && !s.refusal.lasts() {
		s.refusal.start(minHandOverPause, maxHandOverPause)
		if s.handedOver[name] {
			b.log.WarnContext(ctx, "leader: no other process took a name, so it runs here again", "name", name)
		}
	}
}

// asks reports whether this process has been below its share for long enough to ask for names.
func (b *balancer) asks(ctx context.Context) bool {
	s := &b.shares
	if b.missing() == 0 || b.count.isRecovering() {
		if b.hasShare() && time.Since(b.admission.entered) > pollInterval {
			b.admission.firstShareUntil = time.Time{}
		}
		s.askAt, s.reported = time.Time{}, false
		return false
	}
	if s.askAt.IsZero() {
		s.askAt = time.Now().Add(recountInterval / 2)
		if time.Since(b.listChanged) < settleTime && time.Since(b.groupChanged) > settleTime {
			s.askAt = time.Now().Add(settleTime) // the next change may make a move needless
		}
	}
	asked := time.Since(s.askAt)
	if asked > reportShortAfter && !s.reported {
		s.reported = true
		b.log.WarnContext(ctx, "leader: fewer names than this process's share are free: another group, an older version or a dead process may hold them",
			"names", b.load(), "share", b.share())
	}
	return asked >= 0
}
