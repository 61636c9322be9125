package waitqueue

import (
	"context"
	"sync"
	"time"
)

// shareTimeout is how long other callers wait for a Try without an answer before they ask by
// themselves.
const shareTimeout = time.Second

// Tries lets concurrent attempts on one name share an answer. The zero value is ready.
type Tries struct {
	mu    sync.Mutex
	tries map[string]*Try // the latest Try under way for each name
}

// Try is an attempt whose answer others share if they ask for the name meanwhile.
type Try struct {
	began time.Time
	done  chan struct{}
	err   error // the answer for the others, set before done is closed; nil if there is none for them
}

// Join is for a caller that wants one answer from the store, not a turn. It returns a
// Try: the caller must then ask the store, and call Done. But if another caller's Try
// began after the call of Join, it returns the error of that one.
func (ts *Tries) Join(ctx context.Context, quit <-chan struct{}, name string) (mine *Try, err error) {
	var before *Try // was under way before: its answer may be older than the call of Join
	for {
		ts.mu.Lock()
		t := ts.tries[name]
		isSlow := t != nil && before == nil && time.Since(t.began) >= shareTimeout
		if t == nil || t == before || isSlow {
			defer ts.mu.Unlock()
			if ts.tries == nil {
				ts.tries = make(map[string]*Try)
			}
			t = &Try{began: time.Now(), done: make(chan struct{})}
			ts.tries[name] = t
			return t, nil
		}
		ts.mu.Unlock()
		var timeout <-chan time.Time
		if before == nil {
			timer := time.NewTimer(shareTimeout - time.Since(t.began))
			defer timer.Stop()
			timeout = timer.C
		}
		select {
		case <-t.done:
			if before != nil && t.err != nil {
				return nil, t.err
			}
		case <-timeout:
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-quit:
			return nil, context.Canceled
		}
		before = t
	}
}

// Done ends a Try. If err is not nil, it is the answer for all callers that wait for the
// Try.
func (ts *Tries) Done(name string, t *Try, err error) {
	ts.mu.Lock()
	if ts.tries[name] == t {
		delete(ts.tries, name)
	}
	ts.mu.Unlock()
	t.err = err
	close(t.done)
}
