package lock

import (
	"fmt"
	"log/slog"
	"time"

	"github.com/interlock-go/lock/internal/base/backoff"
)

// closeTimeout bounds Close, except for MinHold. The store's own Close gets at least a
// tenth of it.
const closeTimeout = 5 * time.Second

func (l *locker) isClosing() bool {
	return l.open.Err() != nil
}

func (l *locker) Close() error {
	empty := l.scheduler.Shut()
	if empty == nil {
		return fmt.Errorf("close %s: %w", l.traits.Backend, ErrClosed)
	}
	began := time.Now()
	l.shut()
	left := l.drain(empty, began.Add(closeTimeout*9/10))
	l.scheduler.Close()
	for _, h := range l.scheduler.Owners() { // an Acquire may have got its lock since drain looked last
		h.closeDown()
	}
	done := make(chan error, 1)
	go func() {
		err := l.store.Close()
		l.end() // ends the calls that are still under way
		done <- err
	}()
	timeout := time.NewTimer(max(closeTimeout-time.Since(began), closeTimeout/10))
	defer timeout.Stop()
	var err error
	select {
	case err = <-done:
		if err != nil {
			err = plain(err)
		}
	case <-timeout.C:
		l.end()
		err = fmt.Errorf("%w: the client did not close within %v", ErrUnavailable, closeTimeout)
	}
	if err == nil && left > 0 {
		err = fmt.Errorf("%w: %d locks were not freed within %v: they will expire", ErrUnavailable, left, closeTimeout)
	}
	if err != nil {
		return fmt.Errorf("close %s: %w", l.traits.Backend, err)
	}
	return nil
}

// minHoldLeft returns how much longer this process must keep some lock because of MinHold.
func (l *locker) minHoldLeft() (most time.Duration) {
	for _, h := range l.scheduler.Owners() {
		h.mu.Lock()
		r := h.releaser
		h.mu.Unlock()
		if r != nil {
			r.mu.Lock()
			most = max(most, r.minHoldLeft())
			r.mu.Unlock()
		}
	}
	return most
}

// drain ends all locks, waits until nothing of them is at the store, and returns how many
// were not freed by the deadline. It waits longer if the end of this process would cut a
// MinHold short.
func (l *locker) drain(empty <-chan struct{}, deadline time.Time) int {
	poll := backoff.Exponential{Min: time.Millisecond, Max: 20 * time.Millisecond}
	for {
		hs := l.scheduler.Owners()
		if len(hs) == 0 {
			break
		}
		if !time.Now().Before(deadline) {
			needed := l.minHoldLeft()
			if needed == 0 {
				return len(hs)
			}
			l.tell(slog.LevelInfo, "Close is waiting for MinHold to elapse", "for", needed)
			deadline = time.Now().Add(needed + closeTimeout/10)
		}
		began := time.Now()
		for _, h := range hs {
			h.closeDown()
		}
		pause := max(poll.NextLimit(), 4*time.Since(began)) // with many locks, leave the processor to their releases
		select {
		case <-empty:
		case <-time.After(min(pause, time.Until(deadline))):
		}
	}
	select {
	case <-l.events.told():
	case <-time.After(time.Until(deadline)):
	}
	return 0
}

// closeDown ends the Context and starts the release. If a function of Do runs under the
// lock, Do releases it when the function has returned.
func (h *Handle) closeDown() {
	h.stop(ErrClosed) // first, so that no function of Do begins now
	h.mu.Lock()
	r, over, busy := h.releaser, h.wasHeld() && h.ended != nil, h.running > 0 || h.resumeLockOf != nil
	h.mu.Unlock()
	switch {
	case r != nil:
		r.close()
	case over && !busy:
		h.ensureReleaser(stateReleasing).start(canceledCtx)
	}
}
