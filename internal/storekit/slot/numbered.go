package slot

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/backoff"
)

// Numbered gives semaphores to a store that has only exclusive, and perhaps shared, locks. The
// store passes every call of Do and Wait through it. The zero value is ready to use.
//
// A claim for a slot consists of up to three claims at the store:
//
//   - The number: the exclusive lock [Name](name, i), for any i below n. This bounds the holders.
//   - The guard: the name itself, shared. It excludes exclusive holders, and is what Inspect and
//     Revoke see. A store without shared locks has no guard; there number 0 is the name itself.
//   - The gate, while it waits: see wait.go. It serves only fairness.
type Numbered struct {
	mu       sync.Mutex
	waiters  map[string][]*claimState // by name, in order of arrival
	released map[slotKey]int          // releases within the last cooldown
}

// claimState is the Data of a claim for a slot. Once it is granted, only garbage changes.
type claimState struct {
	guarded bool // the store has shared locks

	number, guard, gate *part
	index               int // the number that it has, or tries next
	step                int // from one number of a scan to the next
	misses              int // how many numbers the current scan has ruled out
	granted             bool

	wake chan struct{} // not nil once it has waited
	poll backoff.Exponential

	collecting sync.Mutex // guards garbage after the grant
	garbage    []*part    // no longer needed, but perhaps still at the store
}

// Store is what [Numbered] needs of a store.
type Store interface {
	driver.Store
	driver.Waiter
}

// part is one of the claims that a claim for a slot consists of.
type part struct {
	driver.Claim
	discarded atomic.Bool
	freed     atomic.Bool
}

func newPart(c *driver.Claim, name string) *part {
	p, lost := &part{}, c.Lost
	p.Claim = driver.Claim{Name: name, ID: partID(c.ID), Owner: c.Owner, TTL: c.TTL, Lost: func(err error) {
		if !p.discarded.Load() {
			lost(err)
		}
	}}
	return p
}

func (p *part) isGranted() bool { return p != nil && p.State == driver.Granted }

func (p *part) isBlocked() bool {
	return p != nil && (p.State == driver.Held || p.State == driver.Queued)
}

// request returns a copy of the part for a Renew or Free.
func (p *part) request(op driver.Op, c *driver.Claim) *driver.Claim {
	return &driver.Claim{Op: op, Name: p.Name, ID: p.ID, Owner: p.Owner, Others: p.Others, Data: p.Data, TTL: c.TTL}
}

// held returns the parts that make up a granted slot.
func (s *claimState) held() []*part {
	if s.guard == nil {
		return []*part{s.number}
	}
	return []*part{s.number, s.guard}
}

// Do reports whether any of the claims is for a slot. If so it has answered all of them, through
// calls of store.Do without such claims.
func (n *Numbered) Do(ctx context.Context, store Store, claims []*driver.Claim) bool {
	if !slices.ContainsFunc(claims, func(c *driver.Claim) bool { return Is(c.Others) }) {
		return false
	}
	n.dispatch(ctx, store, claims)
	return true
}

func (n *Numbered) dispatch(ctx context.Context, store Store, claims []*driver.Claim) {
	var slots, others []*driver.Claim
	for _, c := range claims {
		if Is(c.Others) {
			slots = append(slots, c)
		} else {
			others = append(others, c)
		}
	}
	var call sync.WaitGroup
	defer call.Wait()
	if len(others) > 0 { // beside the steps, which should not wait for a token, say
		call.Go(func() { store.Do(ctx, others) })
	}
	b := batch{store, store.Traits()}
	b.run(ctx, slots, func(send sendFunc, c *driver.Claim) driver.Answer {
		switch c.Op {
		case driver.Take:
			return n.acquire(ctx, send, c, b.traits.Shared)
		case driver.Free:
			return n.release(send, c)
		default:
			return c.Data.(*claimState).renew(send, c)
		}
	})
}

// grant returns the answer for a slot whose parts are all granted. It ends with the first of them.
func (s *claimState) grant(parts []*driver.Claim) driver.Answer {
	a := driver.Answer{State: driver.Granted, Slot: s.index + 1, From: driver.Never}
	for _, p := range parts {
		left := cmp.Or(p.Left, p.Keep, p.TTL)
		a.From, a.Left = a.From.Earlier(cmp.Or(p.From, p.Sent)), min(cmp.Or(a.Left, left), left)
	}
	return a
}

// first returns the first of the claims that has the state, or nil.
func first(claims []*driver.Claim, state driver.State) *driver.Claim {
	for _, c := range claims {
		if c.State == state {
			return c
		}
	}
	return nil
}
