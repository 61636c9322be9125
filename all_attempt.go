package lock

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/contract"
	"github.com/interlock-go/lock/internal/engine/settings"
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
// such a caller. It cannot starve, since it keeps the prefix. All starts over only if a lock is lost,
// or the store is full.
type multiLock struct {
	locker Locker
	names  []string
	order  []int // see fixedOrder
	opts   []Option
	wait   bool

	handles Handles // the latest of each name, even if it was given back
	kept    int     // the length of the prefix
	joined  *joinedLocks
	waited  time.Duration // in total, without the round trips for free locks
	lastErr error         // an earlierWaitError, once it has waited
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
	if err := m.takeNext(nil); err != nil {
		return nil, err
	}
	if len(m.names) == 1 {
		return m.handles, nil
	}
	if err := m.takeRest(); err != nil {
		return nil, err
	}
	if err := m.handles.whyNotHeld(m.op()); err != nil {
		return nil, err
	}
	return m.handles, nil
}

func (m *multiLock) takeRest() (err error) {
	for window := len(m.names); m.kept < len(m.names) && err == nil; {
		before := m.kept
		if n := min(window, len(m.names)-m.kept); n > 1 && !isWrapper(m.locker) {
			err = m.takeTogether(n)
		} else {
			err = m.takeNext(m.lastErr)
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

// takeNext takes the next name with the Locker's own method. Unless lastErr is nil, it is the reason
// to report if ctx is done before the store answers.
func (m *multiLock) takeNext(lastErr error) error {
	take := m.locker.TryAcquire
	if m.wait {
		take = m.locker.Acquire
	}
	opts := m.opts
	if lastErr != nil {
		opts = append(slices.Clip(opts), settings.LastErr(lastErr))
	}
	if m.waited > 0 && settings.MaxWaitOf(m.opts) > 0 {
		opts = append(slices.Clip(opts), settings.Waited(m.waited))
	}
	i := m.order[m.kept]
	began := driver.Now()
	h, err := take(m.joined.ctx, m.names[i], opts...)
	switch {
	case err != nil:
		return err
	case h == nil || h.l == nil:
		return fmt.Errorf("%s %.64q: %w: the Locker returned no Handle", m.op(), m.names[i], ErrInvalid)
	}
	now := driver.Now()
	if h.waited {
		m.waited += now.Sub(began)
	}
	if h.waitedFor != nil {
		m.lastErr = &earlierWaitError{held: h.waitedFor, until: now.Add(m.waited)}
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
	if failed == nil {
		return nil
	}
	full, isFull := errors.AsType[*contract.FullError](failed.err)
	neverFits := isFull && len(m.names) > full.Capacity
	if neverFits {
		failed.err = fmt.Errorf("%w: %d locks at once, but the store has room for %d: %s", ErrUnsupported, len(m.names), full.Capacity, full.Remedy)
	}
	_, timedOut := errors.AsType[*maxWaitError](failed.err)
	if isFull || timedOut || !m.wait {
		l.observeTry(ctx, s, *failed)
		return l.wrap(m.op(), failed.name, failed.err)
	}
	if held, ok := errors.AsType[*HeldError](failed.err); ok {
		return m.takeNext(held)
	}
	return m.takeNext(m.lastErr) // waits through an outage too, and reports an error that will not pass
}

// tryNext tries the next n names together, and puts their Handles where giveBack finds them.
func (m *multiLock) tryNext(l *locker, s *settings.Lock, n int) []tryResult {
	ctx, try := m.joined.ctx, l.try
	if m.wait {
		try = l.tryInTurn
	}
	if m.wait && s.MaxWait > 0 { // the tries queue behind each other, so each answer restarts the time
		limited, cancel := context.WithCancelCause(ctx)
		defer cancel(nil)
		silence := time.AfterFunc(s.MaxWait, func() { cancel(&maxWaitError{s.MaxWait}) })
		defer silence.Stop()
		ctx = limited
		try = func(ctx context.Context, name string, s *settings.Lock) (*Handle, error) {
			defer silence.Reset(s.MaxWait)
			return l.tryInTurn(ctx, name, s)
		}
	}
	next, tries := m.order[m.kept:m.kept+n], make([]tryResult, n)
	for k, i := range next {
		tries[k].name = m.names[i]
	}
	tryTogether(ctx, tries, s, try)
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

// maxParallelTries limits the tries that one caller has under way. A store without batches, such as
// S3, must answer them all within the timeout of one.
const maxParallelTries = 256

// tryResult is the outcome of a try. It has neither h nor err if the name was not tried.
type tryResult struct {
	name string
	h    *Handle
	err  error
	took time.Duration
}

// tryTogether begins the tries in order, and none after a failure. It lets those under way finish,
// since a request without an answer could take its lock after the caller has returned.
func tryTogether(ctx context.Context, tries []tryResult, s *settings.Lock, try takeFunc) {
	var next atomic.Int64
	var workers sync.WaitGroup
	end := int64(len(tries))
	for range min(end, maxParallelTries) {
		workers.Go(func() {
			for i := next.Add(1) - 1; i < end; i = next.Add(1) - 1 {
				t, began := &tries[i], driver.Now()
				t.h, t.err = try(ctx, t.name, s)
				t.took = driver.Now().Sub(began)
				if t.err != nil {
					next.Store(end)
				}
			}
		})
	}
	workers.Wait()
}

// observeTry tells the Observer of a try that has ended, since it must be called on the caller's goroutine.
func (l *locker) observeTry(ctx context.Context, s *settings.Lock, t tryResult) {
	if l.observer == nil {
		return
	}
	token, _ := t.h.Token()
	l.emit(ctx, Event{Kind: EventCall, Name: t.name, Owner: s.Owner})
	l.emit(ctx, Event{Kind: EventWait, Name: t.name, Owner: s.Owner, Token: token, Took: t.took, Err: l.wrap("try", t.name, t.err)})
}
