package lock

import (
	"context"
	"log/slog"
	"sync"
	"time"
)

// Observer receives events, for metrics and traces. ctx has the values of Acquire's ctx,
// and may have ended. EventCall and EventWait come on the caller's goroutine, so an
// Observer should return soon; all others come one after the other in the background. Close
// waits for them, so an Observer must not wait for Close. If it falls more than 100,000
// events and ten seconds behind, further ones are dropped, and the Logger is told how many.
type Observer func(ctx context.Context, e Event)

// Event is what an Observer is told.
type Event struct {
	Kind    EventKind
	Backend string
	Name    string
	Owner   string        // the acquisition's own label
	Token   Token         // 0: none
	Took    time.Duration // of the wait, the hold or the renewal
	Err     error         // why it failed; nil if it did not
}

// LogValue implements [slog.LogValuer]. Without it a log in JSON has no text of Err, and
// refuses an Event without a token.
func (e Event) LogValue() slog.Value {
	attrs := []slog.Attr{
		slog.String("kind", e.Kind.String()), slog.String("backend", e.Backend), slog.String("name", e.Name),
		slog.String("owner", e.Owner), slog.Duration("took", e.Took),
	}
	if e.Token > 0 {
		attrs = append(attrs, slog.String("token", e.Token.String()))
	}
	if e.Err != nil {
		attrs = append(attrs, slog.Any("err", e.Err))
	}
	return slog.GroupValue(attrs...)
}

// EventKind says what an Event is about.
type EventKind uint8

// Kinds of events.
const (
	EventCall    EventKind = iota // an Acquire or TryAcquire began; its EventWait follows
	EventWait                     // it ended: with the lock, or with Err
	EventHold                     // a hold ended: by Release, Close, or loss (then Err is the LostError)
	EventRenew                    // a renewal in the background was answered, or failed with Err
	EventLost                     // the lock was lost; Err is the LostError
	EventRelease                  // an attempt to release at the store ended, in the background or not; Err if it will be tried again
)

func (k EventKind) String() string {
	return [...]string{"call", "wait", "hold", "renew", "lost", "release"}[min(k, EventRelease)]
}

// emit calls the Observer. There must be one.
func (l *locker) emit(ctx context.Context, ev Event) {
	ev.Backend = l.traits.Backend
	l.setup.observe(ctx, ev)
}

// tell writes to the log, in the background.
func (l *locker) tell(level slog.Level, what string, args ...any) {
	l.events.enqueue(func() {
		l.setup.log.Log(context.Background(), level, "lock: "+what, append([]any{"backend", l.traits.Backend}, args...)...)
	})
}

// events calls the Observer and the Logger in the background, one call after the other:
// they may be slow, or panic.
type events struct {
	log *slog.Logger

	mu      sync.Mutex
	queue   []func()
	busy    bool
	since   time.Time // when the queue was last empty
	dropped int
}

// The queue may exceed maxBacklog events for maxBurst, as when a Locker with many locks closes.
const (
	maxBacklog = 100_000
	maxBurst   = 10 * time.Second
)

// enqueue has tell called in the background, after all that came before.
func (e *events) enqueue(tell func()) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if len(e.queue) >= maxBacklog && time.Since(e.since) > maxBurst {
		e.dropped++
		return
	}
	if n := e.dropped; n > 0 && len(e.queue) < maxBacklog/2 {
		e.dropped = 0
		e.queue = append(e.queue, func() { e.log.Warn("lock: events dropped: the Observer or Logger is too slow", "count", n) })
	}
	e.queue = append(e.queue, tell)
	if !e.busy {
		e.since = time.Now()
		e.busy = true
		go e.run()
	}
}

func (e *events) run() {
	over := false
	defer func() { // go on with the queue if an Observer panics or ends its goroutine
		p := recover()
		if !over {
			go e.run()
		}
		if p != nil {
			defer func() { _ = recover() }() // it may have been the Logger
			e.log.Error("lock: an Observer panicked", "panic", p)
		}
	}()
	for {
		e.mu.Lock()
		if len(e.queue) == 0 {
			e.busy, over = false, true
			e.mu.Unlock()
			return
		}
		tell := e.queue[0]
		e.queue[0] = nil
		e.queue = e.queue[1:]
		e.mu.Unlock()
		tell()
	}
}

// told returns a channel that is closed when all that came before was told.
func (e *events) told() <-chan struct{} {
	c := make(chan struct{})
	e.enqueue(func() { close(c) })
	return c
}
