//go:build linux

package operations

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/interlock-go/lock"
)

// ledger has the grants of all Lockers of a cell.
type ledger struct {
	names atomic.Int64 // how many newName has made

	ledgerMu  sync.Mutex
	grants    map[string][]grant
	tokens    map[string]lock.Token // the highest of each name
	firstFall time.Time             // when a token was first too low
	kept      []*lock.Handle        // those that must not be lost
	toConfirm []*lock.Handle        // see confirmLater
}

type grant struct {
	handle *lock.Handle
	kind   kind
}

func (l *ledger) newName(role string) string { return fmt.Sprintf("%s-%d", role, l.names.Add(1)) }

func (l *ledger) keep(h *lock.Handle) {
	l.ledgerMu.Lock()
	defer l.ledgerMu.Unlock()
	l.kept = append(l.kept, h)
}

func (l *ledger) keptHandles() []*lock.Handle {
	l.ledgerMu.Lock()
	defer l.ledgerMu.Unlock()
	return slices.Clone(l.kept)
}

// confirmLater makes [Cell.AwaitRenewals] renew a lock itself, unless that has happened by the time
// the kept ones are renewed. A wait for its own schedule would lengthen the cell.
func (l *ledger) confirmLater(h *lock.Handle) {
	l.ledgerMu.Lock()
	defer l.ledgerMu.Unlock()
	l.toConfirm = append(l.toConfirm, h)
}

func (l *ledger) handlesToConfirm() []*lock.Handle {
	l.ledgerMu.Lock()
	defer l.ledgerMu.Unlock()
	return slices.Clone(l.toConfirm)
}

// track adds grants of a name. Even without any, the name must be free in the end.
func (l *ledger) track(name string, grants ...grant) {
	l.ledgerMu.Lock()
	defer l.ledgerMu.Unlock()
	if l.grants == nil {
		l.grants = make(map[string][]grant)
	}
	l.grants[name] = append(l.grants[name], grants...)
}

func (l *ledger) grantedNames() []string {
	l.ledgerMu.Lock()
	defer l.ledgerMu.Unlock()
	return slices.Sorted(maps.Keys(l.grants))
}

func (l *ledger) highestToken(name string) lock.Token {
	l.ledgerMu.Lock()
	defer l.ledgerMu.Unlock()
	return l.tokens[name]
}

// overfull reports whether more holders trust a lock than it allows, or two trust one slot.
func (l *ledger) overfull(name string) bool {
	l.ledgerMu.Lock()
	defer l.ledgerMu.Unlock()
	// A lock that has ended stays so. So all that remain were held together, when the first was asked.
	l.grants[name] = slices.DeleteFunc(l.grants[name], func(g grant) bool { return g.handle.Err() != nil })
	limit, slots := math.MaxInt, make(map[int]bool)
	for _, g := range l.grants[name] {
		slot := g.handle.Slot()
		if slot >= 0 && slots[slot] {
			return true
		}
		limit, slots[slot] = min(limit, g.kind.limit), true
	}
	return len(l.grants[name]) > limit
}

// granted checks a new grant. floor is the name's highest token before the acquisition began. If the
// lock has too many holders, granted returns only when that has ended.
func (c *Cell) granted(h *lock.Handle, k kind, floor lock.Token) {
	name := h.Name()
	c.track(name, grant{h, k})
	if k.fenced {
		token, _ := h.Token()
		c.checkToken(name, token, floor)
	}
	if began := time.Now(); c.overfull(name) {
		for c.running.Err() == nil && c.overfull(name) {
			time.Sleep(20 * time.Millisecond)
		}
		lasted := time.Since(began).Round(time.Millisecond)
		c.observe(observation{outcome: TwoHolders, lock: name, lasted: lasted, detail: fmt.Sprintf("%q for %v", name, lasted)})
	}
}

func (l *ledger) sinceFirstFall() time.Duration {
	l.ledgerMu.Lock()
	defer l.ledgerMu.Unlock()
	if l.firstFall.IsZero() {
		l.firstFall = time.Now()
	}
	return time.Since(l.firstFall)
}

func (c *Cell) checkToken(name string, token, floor lock.Token) {
	if token <= floor {
		lasted := c.sinceFirstFall().Round(time.Millisecond)
		detail := fmt.Sprintf("%q got %d after %d, %v after the first such token", name, token, floor, lasted)
		c.observe(observation{outcome: TokensFall, lock: name, lasted: lasted, detail: detail})
	}
	c.ledgerMu.Lock()
	defer c.ledgerMu.Unlock()
	if c.tokens == nil {
		c.tokens = make(map[string]lock.Token)
	}
	c.tokens[name] = max(c.tokens[name], token)
}
