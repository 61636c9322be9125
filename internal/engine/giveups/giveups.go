// Package giveups counts the callers of a Locker that give up on a held lock, and decides when its
// holder is worth a line in the log:
//
//  1. Three callers have given up on the same holder, which has had the lock for five seconds. So an
//     overloaded lock, whose holders change, is not reported.
//  2. While more give up, it is reported again after a minute, and then whenever its hold has doubled,
//     but at least once an hour.
//  3. The store is asked for at most one holder a second, which also limits the lines.
package giveups

import (
	"maps"
	"sync"
	"sync/atomic"
	"time"
)

const (
	minCallers = 3
	minHold    = 5 * time.Second

	minRepeat = time.Minute
	maxRepeat = time.Hour

	inspectionGap = time.Second

	// If maxNames are counted, those without a recent give-up make room.
	maxNames = 1000
	recent   = time.Minute
)

// Counts has the give-ups of all names. The zero value is ready, and its methods may be called from
// many goroutines at once.
type Counts struct {
	size atomic.Int32 // of names, so that a grant needs no mutex while nobody gives up

	mu             sync.Mutex
	names          map[string]*count
	inspecting     bool
	nextInspection time.Time
}

type count struct {
	callers     int
	first, last time.Time // when they gave up
	holder      string    // the ID at the latest inspection, or ""
	holderSeen  time.Time // when that holder was first seen
	due         time.Time // the earliest time for the next inspection
}

// Report is what to log about a stuck holder.
type Report struct {
	Callers int           // how many have given up on it
	HeldFor time.Duration // a lower bound, if the store does not know
}

// Granted forgets the name, because its lock has changed hands.
func (c *Counts) Granted(name string) {
	if c.size.Load() == 0 {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.names, name)
	c.size.Store(int32(len(c.names)))
}

// Add counts a caller that has given up. If it returns true, the caller must look up the holder, and
// call Judge.
func (c *Counts) Add(name string) (inspect bool) {
	now := time.Now()
	c.mu.Lock()
	defer c.mu.Unlock()
	n := c.countLocked(name, now)
	if n == nil {
		return false
	}
	if n.callers == 0 {
		n.first = now
	}
	n.callers++
	n.last = now
	isDue := n.callers >= minCallers && !now.Before(n.due)
	if !isDue || c.inspecting || now.Before(c.nextInspection) {
		return false
	}
	c.inspecting = true
	c.nextInspection = now.Add(inspectionGap)
	return true
}

// countLocked returns nil if there is no room for the name.
func (c *Counts) countLocked(name string, now time.Time) *count {
	if n := c.names[name]; n != nil {
		return n
	}
	if len(c.names) == maxNames {
		maps.DeleteFunc(c.names, func(_ string, n *count) bool { return now.Sub(n.last) > recent })
	}
	if len(c.names) == maxNames {
		return nil
	}
	if c.names == nil {
		c.names = make(map[string]*count)
	}
	c.names[name] = new(count)
	c.size.Store(int32(len(c.names)))
	return c.names[name]
}

// Judge reports whether to log the lock's holder. holder is its ID, or "" if there is none, and heldFor
// is 0 if the store does not know it.
func (c *Counts) Judge(name, holder string, heldFor time.Duration) (Report, bool) {
	now := time.Now()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.inspecting = false
	n := c.names[name]
	if n == nil {
		return Report{}, false
	}
	if holder == "" || holder != n.holder {
		n.holder = holder
		n.holderSeen = now
	}
	if heldFor == 0 {
		heldFor = now.Sub(n.holderSeen)
	}
	if gaveUpOnEarlierHolder := now.Sub(n.first) > heldFor; gaveUpOnEarlierHolder {
		n.callers = 0
	}
	if n.callers == 0 || heldFor < minHold {
		n.due = now.Add(minHold - heldFor)
		return Report{}, false
	}
	n.due = now.Add(min(max(heldFor, minRepeat), maxRepeat))
	return Report{Callers: n.callers, HeldFor: heldFor}, true
}
