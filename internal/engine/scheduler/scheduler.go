// Package scheduler keeps entries, and calls a function for those whose moment has come. It
// has one goroutine, which sleeps while no entry has a moment. Otherwise it wakes often
// enough to notice that the machine was suspended, which stops Go's timers.
package scheduler

import (
	"container/heap"
	"math"
	"sync"
	"time"

	"github.com/interlock-go/lock/driver"
)

// Scheduler is a set of entries, some of which have a moment. O is the type of their owners.
// Its methods may be called from many goroutines at once.
type Scheduler[O any] struct {
	due  func(owners []O, now driver.Instant)
	wake chan struct{}
	done chan struct{} // closed when run has ended

	mu       sync.Mutex
	entries  entries[O]
	last     driver.Instant // when run last looked for entries that are due
	sleeping time.Duration  // when run wakes, on Go's clock; awake before its first sleep
	tick     time.Duration  // the longest that run sleeps: at most the least grain of an entry
	measured time.Duration  // when tick was last computed from the entries
	lingers  bool           // no entry has a moment: run waits for one more tick, then sleeps for ever
	empty    chan struct{}  // not nil after Shut; closed when there are no entries
	running  bool
	closed   bool
}

// Entry is one Owner's entry in an [Scheduler]. Set Owner and Grain before the first call of
// [Scheduler.Set], and do not change them.
type Entry[O any] struct {
	Owner O
	Grain time.Duration // how late it may be called after a suspend, from 1 ms to 1 s

	at      driver.Instant
	due     time.Duration // at, on Go's clock
	index   int           // in the heap, from 1; 0 if it is not there
	removed bool
}

const (
	forever   = time.Duration(math.MaxInt64)
	awake     = time.Duration(math.MinInt64)
	mostTick  = time.Second
	leastTick = time.Millisecond
)

// New returns an empty Scheduler. It calls due with the owners of all entries whose moment has
// come. All calls are made on one goroutine, so due must not block.
func New[O any](due func(owners []O, now driver.Instant)) *Scheduler[O] {
	return &Scheduler[O]{due: due, wake: make(chan struct{}, 1), done: make(chan struct{}), tick: mostTick, sleeping: awake}
}

// Set has due called for e once, at about the moment at, which may be [driver.Never]. It adds
// e if it is new. It does nothing, and returns false, for an entry that was removed, for a
// new one after Shut, and for any after Close.
func (a *Scheduler[O]) Set(e *Entry[O], at, now driver.Instant) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	newAfterShut := a.empty != nil && e.index == 0
	if a.closed || e.removed || newAfterShut {
		return false
	}
	if !a.running {
		a.running = true
		a.measured = now.Mono()
		go a.run()
	}
	if a.last.Sub(now) > 0 { // the machine was suspended since now was read
		now = a.last
	}
	e.at = at
	e.due = dueAt(at, now)
	if e.index == 0 {
		heap.Push(&a.entries, e)
	} else {
		heap.Fix(&a.entries, e.index-1)
	}
	a.tick = min(a.tick, e.grain())
	a.lingers = false
	if at := min(e.due, now.Mono()+a.tick); at < a.sleeping {
		a.sleeping = at
		select {
		case a.wake <- struct{}{}:
		default:
		}
	}
	return true
}

// Remove removes e. A call of due for it may still be under way.
func (a *Scheduler[O]) Remove(e *Entry[O]) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if e.index > 0 {
		heap.Remove(&a.entries, e.index-1)
		e.removed = true
		a.emptied()
	}
}

// emptied closes empty if it is time. a.mu is held.
func (a *Scheduler[O]) emptied() {
	if a.empty != nil && len(a.entries) == 0 {
		close(a.empty)
	}
}

// Len returns the number of entries.
func (a *Scheduler[O]) Len() int {
	a.mu.Lock()
	defer a.mu.Unlock()
	return len(a.entries)
}

// Owners returns the owners of all entries.
func (a *Scheduler[O]) Owners() []O {
	a.mu.Lock()
	defer a.mu.Unlock()
	owners := make([]O, len(a.entries))
	for i, e := range a.entries {
		owners[i] = e.Owner
	}
	return owners
}

// Shut makes Set refuse new entries, and returns a channel that is closed when there are none
// left. It returns nil if it was called before.
func (a *Scheduler[O]) Shut() <-chan struct{} {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.empty != nil {
		return nil
	}
	a.empty = make(chan struct{})
	a.emptied()
	return a.empty
}

// Close ends the calls of due, and waits for one that is under way. Call it once.
func (a *Scheduler[O]) Close() {
	a.mu.Lock()
	a.closed = true
	running := a.running
	a.mu.Unlock()
	if running {
		close(a.wake)
		<-a.done
	}
}

func (e *Entry[O]) grain() time.Duration { return min(max(e.Grain, leastTick), mostTick) }

func dueAt(at, now driver.Instant) time.Duration { return now.Mono() + at.Left(now) }

func (a *Scheduler[O]) run() {
	defer close(a.done)
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	var owners []O
	for {
		now := driver.Now()
		owners = a.take(owners[:0], now)
		if len(owners) > 0 {
			a.due(owners, now)
			clear(owners)
		}
		timer.Reset(a.rest())
		select {
		case <-timer.C:
		case _, open := <-a.wake:
			if !open {
				return
			}
		}
	}
}

// take appends the owners of the entries that are due, which have no moment then.
func (a *Scheduler[O]) take(owners []O, now driver.Instant) []O {
	a.mu.Lock()
	defer a.mu.Unlock()
	suspended := now.Sub(a.last) - (now.Mono() - a.last.Mono())
	if a.last = now; suspended > time.Millisecond {
		for _, e := range a.entries {
			e.due = dueAt(e.at, now)
		}
		heap.Init(&a.entries)
	}
	for len(a.entries) > 0 && a.entries[0].due <= now.Mono() {
		e := a.entries[0]
		e.at = driver.Never
		e.due = forever
		heap.Fix(&a.entries, 0)
		owners = append(owners, e.Owner)
	}
	return owners
}

// rest is how long run may sleep.
func (a *Scheduler[O]) rest() time.Duration {
	a.mu.Lock()
	defer a.mu.Unlock()
	now := driver.Now().Mono()
	if now-a.measured >= mostTick { // the entry with the least grain may be gone
		a.tick = mostTick
		a.measured = now
		for _, e := range a.entries {
			if e.at != driver.Never {
				a.tick = min(a.tick, e.grain())
			}
		}
	}
	switch {
	case len(a.entries) > 0 && a.entries[0].at != driver.Never:
		a.lingers = false
		a.sleeping = min(a.entries[0].due, now+a.tick)
	case a.lingers:
		a.sleeping = forever
		return forever
	default: // do not sleep for ever yet: a moment that is set soon need not wake run then
		a.lingers = true
		a.sleeping = now + a.tick
	}
	return a.sleeping - now
}

// entries is a heap by due.
type entries[O any] []*Entry[O]

func (h entries[O]) Len() int           { return len(h) }
func (h entries[O]) Less(i, j int) bool { return h[i].due < h[j].due }
func (h entries[O]) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].index, h[j].index = i+1, j+1
}

// Push is for package heap.
func (h *entries[O]) Push(x any) {
	e := x.(*Entry[O])
	*h = append(*h, e)
	e.index = len(*h)
}

// Pop is for package heap.
func (h *entries[O]) Pop() any {
	old := *h
	e := old[len(old)-1]
	old[len(old)-1] = nil
	*h = old[:len(old)-1]
	e.index = 0
	return e
}
