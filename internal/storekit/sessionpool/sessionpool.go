// Package sessionpool shares etcd leases and ZooKeeper sessions, both called sessions here.
// In these stores the TTL belongs to the session, so locks with the same TTL share one.
//
// A Pool creates sessions on demand and counts the locks and waiters on each. A session is
// retired when it is full or untrusted, may carry an orphaned key, or its Locker is closed.
// It then takes no new locks, and ends after its last one.
package sessionpool

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
)

// Entry is the Pool's part of a session, which must embed it.
type Entry struct {
	ttl     time.Duration
	live    int // locks and waiters whose release has not begun
	retired bool
}

// Base returns e, for the Pool.
func (e *Entry) Base() *Entry { return e }

// Pool has the sessions of a Locker: one for each TTL in use, and the retired ones
// that still carry locks. Set Most and the functions first; then its methods may be
// called from many goroutines at once.
type Pool[S interface {
	comparable
	Base() *Entry
}] struct {
	Most int // the maximum number of different TTLs in use at a time

	// Make creates a session. Usable reports whether s may take a new lock; idle says
	// that it carries none. It may ask the store, and returns an error if it cannot tell.
	// End ends one that carries nothing; it does not block.
	Make   func(ctx context.Context, ttl time.Duration) (S, error)
	Usable func(ctx context.Context, s S, idle bool) (bool, error)
	End    func(s S)

	mu      sync.Mutex
	classes map[time.Duration]*class[S]
	ending  map[S]bool // retired, but still carrying locks or waiters
	closed  bool
}

type class[S comparable] struct {
	making chan struct{} // holds a value while Enter makes or checks a session
	cur    S             // zero if there is none
}

// Each calls do once for each session, with the claims that are on it. The calls run
// at the same time.
func Each[S comparable](claims []*driver.Claim, on func(*driver.Claim) S, do func(S, []*driver.Claim)) {
	by := make(map[S][]*driver.Claim)
	for _, c := range claims {
		by[on(c)] = append(by[on(c)], c)
	}
	var wg sync.WaitGroup
	for s, cs := range by {
		wg.Go(func() { do(s, cs) })
	}
	wg.Wait()
}

// Enter returns a usable session, and counts one more lock on it.
func (p *Pool[S]) Enter(ctx context.Context, ttl time.Duration) (S, error) {
	var none S
	c, err := p.class(ttl)
	if err != nil {
		return none, err
	}
	select {
	case c.making <- struct{}{}:
		defer func() { <-c.making }()
	case <-ctx.Done():
		return none, ctx.Err()
	}
	p.mu.Lock()
	if p.classes[ttl] != c { // it gave way to another TTL meanwhile
		p.mu.Unlock()
		return p.Enter(ctx, ttl)
	}
	s := c.cur
	if s != none {
		idle := s.Base().live == 0
		s.Base().live++
		p.mu.Unlock()
		usable, err := p.Usable(ctx, s, idle)
		p.mu.Lock()
		usable = usable && !s.Base().retired
		p.mu.Unlock()
		if usable && err == nil {
			return s, nil
		}
		if err == nil {
			p.Retire(s)
		}
		p.Leave(s)
		if err != nil {
			return none, err
		}
		p.mu.Lock()
	}
	p.mu.Unlock()
	s, err = p.Make(ctx, ttl)
	if err != nil {
		return none, err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	s.Base().ttl, s.Base().live = ttl, 1
	c.cur = s
	if p.closed {
		p.retire(s)
	}
	return s, nil
}

// class returns the class of a TTL. It returns an error if there are too many.
func (p *Pool[S]) class(ttl time.Duration) (*class[S], error) {
	var none S
	p.mu.Lock()
	defer p.mu.Unlock()
	c := p.classes[ttl]
	if c != nil {
		return c, nil
	}
	if len(p.classes) >= p.Most {
		for other, c := range p.classes { // remove one that is not in use
			if len(c.making) == 0 && (c.cur == none || c.cur.Base().live == 0) {
				if c.cur != none {
					p.retire(c.cur)
				}
				delete(p.classes, other)
				break
			}
		}
	}
	if len(p.classes) >= p.Most {
		return nil, TooManyTTLs(ttl, p.Most)
	}
	if p.classes == nil {
		p.classes = make(map[time.Duration]*class[S])
	}
	c = &class[S]{making: make(chan struct{}, 1)}
	p.classes[ttl] = c
	return c, nil
}

// TooManyTTLs refuses ttl on a store that already has sessions for the most TTLs that it allows.
func TooManyTTLs(ttl time.Duration, most int) error {
	return fmt.Errorf("%w: cannot add TTL %v: at most %d different TTLs can be in use, as each needs a session or lease: "+
		"give the locks one TTL and limit their work with MaxHold, or use another Locker", lock.ErrInvalid, ttl, most)
}

// Leave counts one lock less on s.
func (p *Pool[S]) Leave(s S) {
	p.mu.Lock()
	defer p.mu.Unlock()
	s.Base().live--
	if s.Base().live == 0 && s.Base().retired {
		delete(p.ending, s)
		p.End(s)
	}
}

// Retire keeps new locks off s, and ends it after its last lock.
func (p *Pool[S]) Retire(s S) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.retire(s)
}

func (p *Pool[S]) retire(s S) {
	var none S
	if s.Base().retired {
		return
	}
	s.Base().retired = true
	if c := p.classes[s.Base().ttl]; c != nil && c.cur == s {
		c.cur = none
	}
	if s.Base().live == 0 {
		p.End(s)
		return
	}
	if p.ending == nil {
		p.ending = make(map[S]bool)
	}
	p.ending[s] = true
}

// Live returns how many locks and waiters are on s.
func (p *Pool[S]) Live(s S) int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return s.Base().live
}

// Close retires all sessions. It returns those that still carry locks, and leaves
// them as they are: work may go on under those locks.
func (p *Pool[S]) Close() (carrying []S) {
	p.mu.Lock()
	defer p.mu.Unlock()
	var none S
	p.closed = true
	for _, c := range p.classes {
		if c.cur != none {
			p.retire(c.cur)
		}
	}
	for s := range p.ending {
		carrying = append(carrying, s)
	}
	return carrying
}
