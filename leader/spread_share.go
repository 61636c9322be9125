package leader

import (
	"cmp"
	"context"
	"slices"
	"time"
)

const (
	// reportShortAfter is how long a process stays below its share before it logs a warning.
	reportShortAfter = 15 * time.Second
	// If no peer takes a name that was handed over, hand-overs pause for a time within these limits.
	minHandOverPause = time.Minute
	maxHandOverPause = 10 * time.Minute
)

// shares is the state for evening out the shares: see rule 3 in spread_balance.go.
type shares struct {
	extraTried  time.Time // when this process last tried the extra locks
	lastRemoval time.Time // when the list last became shorter; zero if it has grown since

	askAt          time.Time // when to begin asking for names; zero unless this process is below its share
	shortageLogged bool      // the warning that it stays below its share was logged

	handedOver    map[string]bool // the names handed over since a peer last began to ask
	firstHandOver time.Time       // when the first of these names was handed over
	handOverPause growingPause    // begins when a name stays free after a hand-over
}

// hasShare reports whether this process is active, and knows the current number of processes.
func (b *balancer) hasShare() bool {
	counted := b.members.active.isHeld() && b.count.n > 0
	return counted && !b.countFailed && !b.isCountStale()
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
		if !w.stopped || b.names.contains(name) {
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
	if !b.hasShare() {
		return 0
	}
	// If work fails everywhere, each name returns to its former process, so the shares stay even.
	peerFreedNames := time.Since(b.announcedAt) < takeOnFailingHostAfter
	if peerFreedNames && b.failsEverything() {
		return 0
	}
	return max(0, b.share()-b.load())
}

// resize handles a change of the list, whose length was before. If the list became shorter, a process
// below its share releases its extra lock, so that a peer can keep a name that it already runs.
func (b *balancer) resize(ctx context.Context, before int) {
	b.shares.extraTried = time.Time{}
	switch {
	case len(b.names) > before:
		b.shares.lastRemoval = time.Time{}
	case len(b.names) < before:
		b.shares.lastRemoval = time.Now()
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
	m := b.members
	remainder := len(b.names) % b.count.n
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

// extraTries returns how many extra locks to try now. A process has priority if it already runs more
// names than its share, or has lost names in an outage.
func (b *balancer) extraTries(remainder int, asked bool) int {
	if b.members.extra != nil || remainder == 0 || b.load() < b.share() {
		return 0
	}
	aboveShare := b.healthy() > b.share()
	sinceTry := time.Since(b.shares.extraTried)
	triedSinceCount := !b.shares.extraTried.Before(b.members.active.readAt)
	unchanged := time.Since(later(b.groupChanged, b.listChanged))
	switch {
	case aboveShare && asked:
		return remainder
	case sinceTry < pollInterval/2:
		return 0
	case aboveShare: // the delays below do not apply
	case b.count.isRecovering():
		if len(b.search.lost) > 0 {
			return remainder
		}
		return 0
	case time.Since(b.count.lastIncrease) < pollInterval+recountInterval || time.Since(b.shares.lastRemoval) < settleTime:
		return 0 // the shares have just shrunk, so the peers above their share go first
	case unchanged > settleTime && triedSinceCount:
		return 0 // a peer with a newer count may have released one
	}
	switch {
	case unchanged < b.searchTime() || b.search.expectsChanges():
		return remainder
	case sinceTry >= idleInterval:
		return 1
	}
	return 0
}

// isAsked reports whether this process is above its share, and a peer asks for names. It reads the
// wanted lock at most once for each count.
func (b *balancer) isAsked(ctx context.Context) (bool, error) {
	m := b.members
	aboveShare := len(b.workers.running()) > b.share()
	readSinceCount := !m.wanted.readAt.Before(m.active.readAt)
	if !aboveShare || b.count.isRecovering() || readSinceCount {
		return false, nil
	}
	askers, err := m.read(ctx, &m.wanted)
	if askers.joined > 0 {
		b.shares.handedOver = nil
		b.shares.handOverPause.end()
	}
	return err == nil && m.wanted.others() > 0 && !b.shares.handOverPause.isActive(), err
}

// handOver stops the workers above the share: first failing workers, then the newest, and last the
// workers whose names no peer has wanted.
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
		b.shares.handedOver = make(map[string]bool)
		b.shares.firstHandOver = time.Now()
	}
	for _, w := range all[b.share():] {
		b.shares.handedOver[w.name] = true
		w.stop()
	}
}

// noteLeftOver records that this process took a name only because no peer did. After a hand-over it
// pauses further hand-overs, because the peers that ask may be dead, or use a different list.
func (b *balancer) noteLeftOver(ctx context.Context, name string) {
	b.workers.byName[name].leftOver = true
	s := &b.shares
	// A name that is taken sooner was found free before the first hand-over, and so proves nothing.
	handOverIgnored := s.handedOver != nil && time.Since(s.firstHandOver) >= takeFreeAfter
	if handOverIgnored && !s.handOverPause.isActive() {
		s.handOverPause.start(minHandOverPause, maxHandOverPause)
		if s.handedOver[name] {
			b.log.WarnContext(ctx, "leader: no other process took a name, so it runs here again", "name", name)
		}
	}
}

// asks reports whether this process has been below its share for long enough to ask for names.
func (b *balancer) asks(ctx context.Context) bool {
	s := &b.shares
	if b.missing() == 0 || b.count.isRecovering() {
		if b.hasShare() && time.Since(b.admission.activated) > pollInterval {
			b.admission.firstShareUntil = time.Time{}
		}
		s.askAt = time.Time{}
		s.shortageLogged = false
		return false
	}
	if s.askAt.IsZero() {
		s.askAt = time.Now().Add(recountInterval / 2)
		if time.Since(b.listChanged) < settleTime && time.Since(b.groupChanged) > settleTime {
			s.askAt = time.Now().Add(settleTime) // the next change may make a move needless
		}
	}
	asked := time.Since(s.askAt)
	if asked > reportShortAfter && !s.shortageLogged {
		s.shortageLogged = true
		b.log.WarnContext(ctx, "leader: fewer names than this process's share are free: another group or a dead process may hold them",
			"names", b.load(), "share", b.share())
	}
	return asked >= 0
}
