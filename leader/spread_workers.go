package leader

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/base/backoff"
	"github.com/interlock-go/lock/internal/engine/optional"
)

type workFunc = func(ctx context.Context, name string, t Term) error

// workers runs the work of the names that this process has. byName belongs to the balancer's goroutine.
type workers struct {
	*candidate
	work workFunc
	log  *slog.Logger

	byName  map[string]*worker
	started int
	ended   chan *worker
}

// worker leads one name, term after term, until it is stopped or does not get the lock again.
type worker struct {
	name    string
	number  int // greater for a later worker
	cancel  context.CancelFunc
	stopped time.Time   // zero unless the name is to move
	hung    atomic.Bool // with MayOverlap: the work has long outlived its lock
}

func newWorkers(c *candidate, work workFunc, log *slog.Logger) *workers {
	return &workers{candidate: c, work: work, log: log, byName: make(map[string]*worker), ended: make(chan *worker)}
}

// take tries all names at once, and starts workers for at most limit of them, which it returns.
func (ws *workers) take(ctx context.Context, names []string, limit int) (taken []string, err error) {
	type result struct {
		name string
		h    *lock.Handle
		err  error
	}
	results := make(chan result)
	for _, name := range names {
		go func() {
			h, err := ws.locker.TryAcquire(ctx, name, ws.opts...)
			results <- result{name, h, err}
		}()
	}
	var surplus lock.Handles
	for range names {
		switch r := <-results; {
		case r.err == nil && len(taken) < limit && ctx.Err() == nil:
			taken = append(taken, r.name)
			ws.start(ctx, r.name, r.h)
		case r.err == nil:
			surplus = append(surplus, r.h)
		case !errors.Is(r.err, lock.ErrHeld) && (err == nil || isTemporary(err)):
			err = r.err
		}
	}
	optional.SkipMinHold(surplus)
	_ = surplus.Release(ctx) // it goes on in the background
	return taken, err
}

func (ws *workers) start(ctx context.Context, name string, h *lock.Handle) {
	ctx, cancel := context.WithCancel(ctx)
	ws.started++
	w := &worker{name: name, number: ws.started, cancel: cancel}
	ws.byName[name] = w
	go func() {
		defer func() { go func() { ws.ended <- w }() }() // also after Goexit, and without delaying a panic
		defer cancel()
		ws.lead(ctx, w, h)
	}()
}

// lead is the goroutine of w.
func (ws *workers) lead(ctx context.Context, w *worker, h *lock.Handle) {
	pause := backoff.Exponential{Min: shortestPause, Max: longestPause}
	for {
		err := optional.Hold(ctx, h, func(term context.Context, h *lock.Handle) error {
			began := time.Now()
			ws.call(term, w, h)
			if time.Since(began) >= longestPause {
				pause.Reset()
			}
			// The lock is kept, or two processes could count the name, and leave another without a leader.
			backoff.Sleep(term, pause.NextLimit())
			return h.Err()
		})
		if err != nil && !backoff.Sleep(ctx, shortestPause) || ctx.Err() != nil {
			return
		}
		if h, err = ws.locker.TryAcquire(ctx, w.name, ws.opts...); err != nil {
			return // the balancer tries again, and reports errors
		}
	}
}

// call runs the work for one term.
func (ws *workers) call(ctx context.Context, w *worker, h *lock.Handle) {
	if ws.mayOverlap {
		defer w.hung.Store(false)
		defer ws.whenOverdue(h.Context(), func() {
			w.hung.Store(true)
			ws.log.WarnContext(ctx, "leader: work still runs after its lock has ended", "name", w.name, "after", ws.stopWithin)
		})()
	} else {
		defer ws.watch(h)()
	}
	defer ws.whenOverdue(ctx, func() {
		if h.Err() == nil {
			ws.log.WarnContext(ctx, "leader: work has not stopped, so its name cannot move", "name", w.name, "after", ws.stopWithin)
		}
	})()
	token, _ := h.Token()
	if err := ws.work(ctx, w.name, Term{Token: token}); isFailure(ctx, h, err) {
		ws.log.ErrorContext(ctx, "leader: work failed", "name", w.name, "err", err)
	}
}

// running returns the workers that were not stopped and do not hang.
func (ws *workers) running() []*worker {
	var all []*worker
	for _, w := range ws.byName {
		if w.stopped.IsZero() && !w.hung.Load() {
			all = append(all, w)
		}
	}
	return all
}

// stopAbove stops the newest workers, so that n keep running.
func (ws *workers) stopAbove(n int) {
	all := ws.running()
	if len(all) <= n {
		return
	}
	slices.SortFunc(all, func(a, b *worker) int { return cmp.Compare(a.number, b.number) })
	for _, w := range all[n:] {
		w.stopped = time.Now()
		w.cancel()
	}
}

// hungNames returns the names of the workers that hang, in order.
func (ws *workers) hungNames() []string {
	var names []string
	for name, w := range ws.byName {
		if w.hung.Load() {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// without returns those of names that have no worker.
func (ws *workers) without(names []string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return ws.byName[name] != nil })
}

// wait returns when all workers have ended.
func (ws *workers) wait() {
	for len(ws.byName) > 0 {
		delete(ws.byName, (<-ws.ended).name)
	}
}
