package lock

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// A failed multiLock waits for the release of its locks: the caller, or somebody whom it tells,
// may want one of them at once.
const (
	minGiveBackWait = 50 * time.Millisecond // even if ctx has ended
	maxGiveBackWait = time.Second
)

// multiLock is one attempt of All or TryAll. It keeps a growing prefix of the names in byte order:
//
//  1. It takes the first name alone, which chooses among callers with the same names.
//  2. It tries the next names together, and keeps those before the first failure.
//  3. All releases the later ones, waits for the name that failed, and goes on with step 2.
//
// So it waits only as a caller does that acquires the names one by one, and cannot deadlock with
// such a caller. It cannot starve, since it keeps the prefix.
type multiLock struct {
	locker Locker
	names  []string
	order  []int // see fixedOrder
	opts   []Option
	wait   bool

	handles Handles // the latest of each name, even if it was given back
	kept    int     // the length of the prefix
	joined  *joinedLocks
}

// take returns all locks, or releases what it took. The loss of a lock ends it.
func (m *multiLock) take(ctx context.Context) (all Handles, err error) {
	m.handles, m.joined = make(Handles, len(m.names)), joinLocks(ctx)
	defer func() { // also if a wrapper or an Observer panics
		m.joined.close()
		if all == nil {
			m.giveBack(ctx)
		}
	}()
	if err := m.takeNext(); err != nil {
		return nil, err
	}
	if len(m.names) == 1 {
		return m.handles, nil
	}
	if err := m.takeRest(); err != nil {
		return nil, err
	}
	for _, h := range m.handles {
		if err := h.Err(); err != nil {
			return nil, h.l.wrap(m.op(), h.name, err)
		}
	}
	return m.handles, nil
}

func (m *multiLock) takeRest() (err error) {
	for window := len(m.names); m.kept < len(m.names) && err == nil; {
		before := m.kept
		if n := min(window, len(m.names)-m.kept); n > 1 && !isWrapper(m.locker) {
			err = m.takeTogether(n)
		} else {
			err = m.takeNext()
		}
		window = 2 * (m.kept - before) // so there are at most three tries for each name in all
	}
	return err
}

// isWrapper reports whether l has a user's methods. They may change names and options, or wait and
// retry by themselves, so it is safe neither to bypass them nor to call them out of order.
func isWrapper(l Locker) bool {
	switch l.(type) {
	case *locker, *lazyLocker:
		return false
	}
	return true
}

// takeNext takes the next name with the Locker's own method.
func (m *multiLock) takeNext() error {
	take := m.locker.TryAcquire
	if m.wait {
		take = m.locker.Acquire
	}
	i := m.order[m.kept]
	h, err := take(m.joined.ctx, m.names[i], m.opts...)
	switch {
	case err != nil:
		return err
	case h == nil || h.l == nil:
		return fmt.Errorf("%s %.64q: %w: the Locker returned no Handle", m.op(), m.names[i], ErrInvalid)
	}
	m.handles[i] = h
	m.keep(h)
	return nil
}

// takeTogether is steps 2 and 3 for the next n names. It keeps at least one, or returns an error.
func (m *multiLock) takeTogether(n int) error {
	ctx, first := m.joined.ctx, m.handles[m.order[0]]
	l, s := first.l, first.settings // by now the store is open, and has accepted the options
	tries := m.tryNext(l, s, n)
	var failed *tryResult
	for i, t := range tries {
		if t.h != nil {
			l.observeTry(ctx, s, t)
		}
		switch {
		case failed == nil && t.h != nil:
			m.keep(t.h)
		case failed == nil:
			failed = &tries[i]
		case t.h != nil:
			t.h.giveUp()
		}
	}
	switch {
	case failed == nil:
		return nil
	case !m.wait:
		l.observeTry(ctx, s, *failed)
		return l.wrap(m.op(), failed.name, failed.err)
	}
	err := m.takeNext() // waits through an outage too, and reports an error that will not pass
	if held, ok := errors.AsType[*HeldError](failed.err); ok && ctx.Err() != nil && errors.Is(err, errNoAnswer) {
		return l.wrap(m.op(), failed.name, l.over(ctx, held)) // the try had the store's last answer
	}
	return err
}

// tryNext tries the next n names together, and puts their Handles where giveBack finds them.
func (m *multiLock) tryNext(l *locker, s *settings, n int) []tryResult {
	try := l.try
	if m.wait {
		try = l.tryInTurn
	}
	next, tries := m.order[m.kept:m.kept+n], make([]tryResult, n)
	for k, i := range next {
		tries[k].name = m.names[i]
	}
	tryTogether(m.joined.ctx, tries, s, try)
	for k, i := range next {
		if h := tries[k].h; h != nil {
			m.handles[i] = h
		}
	}
	return tries
}

func (m *multiLock) keep(h *Handle) {
	m.kept++
	m.joined.add(h)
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
