package lock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/contract"
	"github.com/interlock-go/lock/internal/engine/fault"
	"github.com/interlock-go/lock/internal/engine/settings"
)

// A failed multiLock waits for the release of its locks: the caller, or somebody whom it tells,
// may want one of them at once.
const (
	minGiveBackWait = 50 * time.Millisecond // even if ctx has ended
	maxGiveBackWait = time.Second
)

// minSilence is the least time for which All keeps its locks while the store does not answer.
const minSilence = 500 * time.Millisecond

// multiLock is one attempt of All or TryAll. It goes through the names in byte order, and after the
// last one on to the first, until it holds them all:
//
//  1. It takes the first name alone, which chooses among callers with the same names.
//  2. It tries the next names that it lacks, together. TryAll ends at a failure.
//  3. All waits for a name that failed, and goes on with step 2.
//
// These rules say what it holds during step 3:
//
//   - Nothing, until it has been granted every name once. So a stuck name blocks no other.
//   - From then on, it waits for the first name in byte order that failed, and keeps the earlier ones,
//     as a caller does that acquires them one by one. So it cannot deadlock with such a caller, and
//     gets names that are never free together.
//   - If such a wait outlasts its patience, a holder may have got stuck since. It releases everything,
//     and the first rule applies again. The patience at least triples each time, so it cannot starve.
//
// A store that does not answer for a name, such as a shard that is down, counts as a stuck holder.
type multiLock struct {
	locker Locker
	names  []string
	order  []int // see fixedOrder
	opts   []Option
	wait   bool

	// A position is an index of order.
	handles Handles         // the latest of each name, even if it was given back
	kept    map[int]*Handle // the locks that it holds, by position
	granted map[int]bool    // the positions that it has held
	next    int             // the position from which to go on

	patience time.Duration // for how long it keeps earlier names in one wait
	silence  time.Duration // for how long it keeps its locks without an answer
	waited   time.Duration // in total, without the round trips for free locks
	lastErr  error         // an earlierWaitError, once it has waited
}

// take returns all locks, or releases what it took.
func (m *multiLock) take(ctx context.Context) (all Handles, err error) {
	m.handles = make(Handles, len(m.names))
	m.kept = make(map[int]*Handle)
	m.granted = make(map[int]bool)
	m.silence = minSilence
	defer func() { // also if a wrapper or an Observer panics
		if all == nil {
			m.giveBack(ctx)
		}
	}()
	if err := m.takeOne(ctx, 0, nil); err != nil {
		return nil, err
	}
	if len(m.names) == 1 {
		return m.handles, nil
	}
	if err := m.takeRest(ctx); err != nil {
		return nil, err
	}
	if err := m.handles.whyNotHeld(m.op()); err != nil {
		return nil, err
	}
	return m.handles, nil
}

func (m *multiLock) takeRest(ctx context.Context) (err error) {
	window := 2 * len(m.names)
	if isWrapper(m.locker) {
		window = 0
	}
	for len(m.kept) < len(m.names) && err == nil {
		before := m.next
		if next := m.lacking(max(window, 1)); len(next) > 1 {
			err = m.takeTogether(ctx, next)
			passed := (m.next - before + len(m.names)) % len(m.names)
			window = max(window/2, 2*passed, 2) // so the tries grow only linearly with the names
		} else {
			err = m.takeOne(ctx, next[0], nil)
		}
	}
	return err
}

// lacking returns the next n positions that it does not hold, or as many as there are.
func (m *multiLock) lacking(n int) []int {
	positions := make([]int, 0, min(n, len(m.names)-len(m.kept)))
	for p := m.next; len(positions) < cap(positions); p = (p + 1) % len(m.names) {
		if m.kept[p] == nil {
			positions = append(positions, p)
		}
	}
	return positions
}

// isWrapper reports whether l has a user's methods. They may change names and options, or wait and
// retry by themselves, so it is not safe to bypass them, or to call TryAcquire in place of Acquire.
func isWrapper(l Locker) bool {
	switch l.(type) {
	case *locker, *lazyLocker:
		return false
	}
	return true
}

// takeOne takes the name at position p with the Locker's own method. refusal is the error of a try
// that has just failed for that name, or nil.
func (m *multiLock) takeOne(ctx context.Context, p int, refusal error) error {
	i := m.order[p]
	began := driver.Now()
	h, err := m.callLocker(ctx, p, refusal)
	switch {
	case err != nil:
		return err
	case h == nil || h.l == nil:
		return fmt.Errorf("%s %.64q: %w: the Locker returned no Handle", m.op(), m.names[i], ErrInvalid)
	}
	now := driver.Now()
	if h.waited || refusal != nil {
		m.waited += now.Sub(began)
	}
	if !h.waited {
		m.allowForAnswer(now.Sub(began))
	}
	if h.waitedFor != nil {
		m.lastErr = &earlierWaitError{held: h.waitedFor, until: now.Add(m.waited)}
	}
	m.keep(p, h)
	return nil
}

// callLocker calls Acquire or TryAcquire, and meanwhile gives back the locks that a wait must not keep.
func (m *multiLock) callLocker(ctx context.Context, p int, refusal error) (*Handle, error) {
	name := m.names[m.order[p]]
	if !m.wait {
		return m.locker.TryAcquire(ctx, name, m.opts...)
	}
	opts := m.optionsAfter(refusal)
	if len(m.kept) == 0 {
		return m.locker.Acquire(ctx, name, opts...)
	}
	guard := guardLocks(m.kept, p, m.silence, m.patience)
	defer func() {
		if expired := guard.stop(); expired {
			m.startOver()
		}
	}()
	if refusal != nil {
		guard.beginWait()
	}
	return m.locker.Acquire(context.WithValue(ctx, guardKey{}, guard), name, opts...)
}

// optionsAfter returns the options for an Acquire. They say how much of MaxWait is spent, and what to
// report if ctx is done before the store answers.
func (m *multiLock) optionsAfter(refusal error) []Option {
	opts := slices.Clip(m.opts)
	if held, ok := errors.AsType[*HeldError](refusal); ok {
		opts = append(opts, settings.LastErr(held))
	} else if m.lastErr != nil {
		opts = append(opts, settings.LastErr(m.lastErr))
	}
	if m.waited > 0 && settings.MaxWaitOf(m.opts) > 0 {
		opts = append(opts, settings.Waited(m.waited))
	}
	return opts
}

// takeTogether is steps 2 and 3 for the given positions.
func (m *multiLock) takeTogether(ctx context.Context, positions []int) error {
	first := m.handles[m.order[0]]
	l := first.l // by now the store is open, and has accepted the options
	s := first.settings
	tries, silence := m.try(ctx, l, s, positions)
	for _, t := range tries {
		if t.h != nil {
			l.observeTry(ctx, s, t)
		}
	}
	k := m.chooseFailure(positions, tries)
	if k < 0 {
		return nil
	}
	failed := &tries[k]
	full, isFull := errors.AsType[*contract.FullError](failed.err)
	neverFits := isFull && len(m.names) > full.Capacity
	if neverFits {
		failed.err = fmt.Errorf("%w: %d locks at once, but the store has room for %d: %s", ErrUnsupported, len(m.names), full.Capacity, full.Remedy)
	}
	if isFull || !m.wait {
		l.observeTry(ctx, s, *failed)
		return l.wrap(m.op(), failed.name, failed.err)
	}
	if silence > 0 && s.MaxWait > 0 && !errors.Is(failed.err, ErrHeld) {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, s.MaxWait-silence, &maxWaitError{s.MaxWait})
		defer cancel()
		m.lastErr = cmp.Or(m.lastErr, fault.ErrNoAnswer)
	}
	return m.takeOne(ctx, positions[k], failed.err) // waits through an outage too, and reports an error that will not pass
}

// chooseFailure returns the index of the try to wait for or to report, or -1 if none has failed. That is
// the next name that was never granted, or else the first in byte order.
func (m *multiLock) chooseFailure(positions []int, tries []tryResult) int {
	chosen := -1
	for k, p := range positions {
		switch {
		case tries[k].err == nil:
		case !m.granted[p]:
			return k
		case chosen < 0 || p < positions[chosen]:
			chosen = k
		}
	}
	return chosen
}

// try tries the positions together, and keeps what it gets. If it gave up on a silent store, it
// returns after how long.
func (m *multiLock) try(ctx context.Context, l *locker, s *settings.Lock, positions []int) ([]tryResult, time.Duration) {
	tries := make([]tryResult, len(positions))
	for k, p := range positions {
		tries[k].name = m.names[m.order[p]]
	}
	var silence time.Duration
	if m.wait {
		silence = l.tryUntilSilent(ctx, tries, s, min(m.silence, cmp.Or(s.MaxWait, m.silence)))
		m.allowForAnswer(silence)
	} else {
		tryTogether(ctx, tries, s, l.try)
	}
	for k, t := range tries {
		if t.h != nil {
			m.keep(positions[k], t.h)
		}
	}
	return tries, silence
}

// allowForAnswer notes how long the store has taken for an answer, so that a slow one does not count
// as silent.
func (m *multiLock) allowForAnswer(took time.Duration) { m.silence = max(m.silence, 4*took) }

// keep adds the lock at position p, and goes on after it.
func (m *multiLock) keep(p int, h *Handle) {
	m.handles[m.order[p]] = h
	m.kept[p] = h
	m.next = (p + 1) % len(m.names)
	if m.granted[p] {
		return
	}
	m.granted[p] = true
	if len(m.granted) == len(m.names) {
		m.patience = 2 * m.waited
	}
}

// startOver notes that all locks were given back. If the patience has run out, each name must be
// granted again before a wait keeps any.
func (m *multiLock) startOver() {
	m.kept = make(map[int]*Handle)
	if len(m.granted) == len(m.names) {
		clear(m.granted)
		m.patience = 0
	}
}

func (m *multiLock) op() string {
	if m.wait {
		return "acquire"
	}
	return "try"
}

// giveBack releases the locks, and waits a moment for the store's answers.
func (m *multiLock) giveBack(ctx context.Context) {
	least := time.After(minGiveBackWait)
	ctx, cancel := context.WithTimeout(ctx, maxGiveBackWait)
	defer cancel()
	var attempts []*attempt
	for _, h := range m.handles {
		if h != nil {
			attempts = append(attempts, h.giveUp())
		}
	}
	for _, a := range attempts {
		select {
		case <-a.done:
			continue
		case <-ctx.Done():
		}
		select {
		case <-a.done:
		case <-least:
			return
		}
	}
}
