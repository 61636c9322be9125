package lock

import (
	"context"
	"maps"
	"sync"
	"time"
)

// waitGuard gives back the locks of All while it is in an Acquire for another name: see multiLock.
// Acquire finds it in its ctx, since a wrapper may drop the options.
type waitGuard struct {
	kept     map[int]*Handle // as in multiLock
	awaited  int             // the position of the other name
	patience time.Duration
	timer    *time.Timer // gives back all locks
	once     sync.Once   // of beginWait, or of stop: the ctx lives on in the Handle
	waits    bool
}

type guardKey struct{}

// guardLocks gives back all locks after silence, unless a wait begins or the guard is stopped before.
func guardLocks(kept map[int]*Handle, awaited int, silence, patience time.Duration) *waitGuard {
	g := &waitGuard{kept: kept, awaited: awaited, patience: patience}
	g.timer = time.AfterFunc(silence, func() { g.giveBackFrom(0) })
	return g
}

// announceWait tells the All that has called Acquire, if there is one, that the lock is not free.
func announceWait(ctx context.Context) {
	if g, ok := ctx.Value(guardKey{}).(*waitGuard); ok {
		g.beginWait()
	}
}

// beginWait gives back the later names at once, and the earlier ones after the patience.
func (g *waitGuard) beginWait() {
	g.once.Do(func() {
		g.waits = true
		if g.timer.Stop() && g.patience > 0 {
			g.giveBackFrom(g.awaited)
			g.timer.Reset(g.patience)
		} else {
			g.giveBackFrom(0)
		}
	})
}

func (g *waitGuard) giveBackFrom(first int) {
	for p, h := range g.kept {
		if p >= first {
			h.giveUp()
		}
	}
}

// stop ends the guard, and deletes from kept what it has given back. If that is everything, it returns
// true instead: the timer may still be reading the map.
func (g *waitGuard) stop() (expired bool) {
	g.once.Do(func() {})
	if !g.timer.Stop() {
		return true
	}
	if g.waits {
		maps.DeleteFunc(g.kept, func(p int, _ *Handle) bool { return p >= g.awaited })
	}
	return false
}
