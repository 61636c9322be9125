// Package tasks runs work in the background, such as renewals and cleanup.
package tasks

import "sync"

// Group is a sync.WaitGroup that may also be used during and after the wait: if a Locker's
// Close runs out of time, it closes its backend while calls are still under way. The zero
// value is ready.
type Group struct {
	mu     sync.Mutex
	closed bool
	wg     sync.WaitGroup
}

// Go runs f on a goroutine of its own. Close waits for it, unless Close was called before.
func (g *Group) Go(f func()) { go g.Add(f)() }

// Add is Go for a caller that has its own goroutines. The caller must run the result once.
func (g *Group) Add(f func()) (task func()) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.closed {
		return f
	}
	g.wg.Add(1)
	return func() {
		defer g.wg.Done()
		f()
	}
}

// Close waits for all functions of Go and Add.
func (g *Group) Close() {
	g.mu.Lock()
	g.closed = true
	g.mu.Unlock()
	g.wg.Wait()
}
