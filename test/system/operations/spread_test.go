//go:build linux

package operations

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/leader"
)

func init() { earlyFeatures = append(earlyFeatures, startSpread) }

// shards leave a remainder among two members, and exactly one must move to a third.
var shards = []string{ShardPrefix + "0", ShardPrefix + "1", ShardPrefix + "2"}

// handOverPause is how long a member hands no shard over after it has taken one back.
const handOverPause = time.Minute

// spread has the calls of leader.Spread. Each needs its own Locker, since Postgres counts sessions.
type spread struct {
	mu        sync.Mutex
	members   []*member
	movesLeft int  // how many more terms Spread may end of its own accord
	takenBack bool // since the last allowMoves, a member has taken back a shard that it had handed over
}

// member is a call of leader.Spread.
type member struct {
	role  string
	leave context.CancelFunc

	// These are guarded by spread.mu.
	leads      []string
	handedOver []string // since the last allowMoves

	extra atomic.Pointer[lock.Handle] // the lock that raises its share by one
}

// startSpread divides the shards between the holder and the rival. After the operation a third
// member joins, which gets its share only if they still count the members.
func startSpread(c *Cell) check {
	s := &spread{movesLeft: math.MaxInt}
	for _, role := range []string{"holder", "rival"} {
		s.join(c, role, c.instance(role).fenced)
	}
	return check{
		ready: func() {
			c.Must(s.awaitEvenShares(c, awaitTimeout))
			c.Await("the member with two shards to hold the extra lock", s.isSettled)
			s.allowMoves(0)
		},
		recovered: func(after lock.Locker) {
			if _, refused := c.exception(Refused); refused { // a deploy replaces the Lockers from before
				s.leaveAll()
			} else {
				s.allowMoves(1)
			}
			s.join(c, "after", after)
		},
		last: func() {
			// The locks of a lost session may have to expire.
			err := s.awaitEvenShares(c, lock.DefaultTTL+recoveryTimeout)
			// The third member has joined just as another returned: see the doc comment of leader.Spread.
			pausedAfterOutage := s.hasTakenBack() && len(c.observations(LocksLost)) > 0
			if err != nil && pausedAfterOutage {
				c.Note("a shard was taken back, so hand-overs pause")
				err = s.awaitEvenShares(c, handOverPause)
			}
			if err != nil {
				c.problem("%v", err)
			}
		},
	}
}

func (s *spread) join(c *Cell, role string, l lock.Locker) {
	ctx, cancel := context.WithCancel(c.running)
	m := &member{role: role, leave: cancel}
	s.mu.Lock()
	s.members = append(s.members, m)
	s.mu.Unlock()
	work := func(term context.Context, name string, _ leader.Term) error {
		h, _ := lock.FromContext(term)
		c.granted(h, c.tokenKind, c.highestToken(name))
		s.beginTerm(m, name)
		defer s.endTerm(m, name)
		c.awaitLoss(term, h)
		if ctx.Err() == nil && c.running.Err() == nil && h.Err() == nil && !s.useMove(m, name) {
			c.observe(observation{outcome: LocksLost, lock: name, detail: fmt.Sprintf("leader.Spread gave up %q, which the %s still held", name, role)})
		}
		return term.Err()
	}
	c.work(func() {
		switch err := leader.Spread(ctx, trackingLocker{l, &c.ledger, m}, SpreadGroup, shards, work); {
		case errors.Is(err, lock.ErrRefused):
			c.observe(observation{outcome: Refused, lock: SpreadGroup, detail: "leader.Spread ended: " + err.Error()})
		case err != nil || ctx.Err() == nil:
			c.problem("leader.Spread ended: %v", err)
		}
	})
}

func (s *spread) leaveAll() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, m := range s.members {
		m.leave()
	}
	s.members = nil
}

func (s *spread) beginTerm(m *member, name string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	m.leads = append(m.leads, name)
	s.takenBack = s.takenBack || slices.Contains(m.handedOver, name)
}

func (s *spread) endTerm(m *member, name string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	m.leads = slices.DeleteFunc(m.leads, func(led string) bool { return led == name })
}

func (s *spread) allowMoves(n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.movesLeft = n
	s.takenBack = false
	for _, m := range s.members {
		m.handedOver = nil
	}
}

func (s *spread) hasTakenBack() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.takenBack
}

// useMove records that m hands a shard over, and reports whether one more move was allowed.
func (s *spread) useMove(m *member, name string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	m.handedOver = append(m.handedOver, name)
	s.movesLeft--
	return s.movesLeft >= 0
}

func (s *spread) awaitEvenShares(c *Cell, timeout time.Duration) error {
	began := time.Now()
	var shares string
	if !eventually(timeout, func() (even bool) {
		shares, even = s.shares()
		return even
	}) {
		return fmt.Errorf("the shards are not spread evenly after %v:%s", timeout, shares)
	}
	c.Note("waited %.1fs for even shares:%s", time.Since(began).Seconds(), shares)
	return nil
}

// shares describes who leads what. They are even if each shard has one leader, and they differ by
// one at most.
func (s *spread) shares() (text string, even bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var led []string
	var sizes []int
	for _, m := range s.members {
		led, sizes = append(led, m.leads...), append(sizes, len(m.leads))
		text += fmt.Sprintf(" %s %v", m.role, m.leads)
	}
	slices.Sort(led)
	return text, slices.Equal(led, shards) && slices.Max(sizes)-slices.Min(sizes) <= 1
}

// isSettled reports whether no move is due. On a slow store even shares do not prove that: one member
// may take the last shard because it stays free, while the other gets the extra lock and asks for it.
func (s *spread) isSettled() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	led := 0
	for _, m := range s.members {
		share := len(shards) / len(s.members)
		if m.extra.Load().Err() == nil {
			share++
		}
		if len(m.leads) != share {
			return false
		}
		led += share
	}
	return led == len(shards)
}

// trackingLocker adds all locks of a member to the ledger, also those by which it is counted.
type trackingLocker struct {
	lock.Locker
	ledger *ledger
	member *member
}

func (l trackingLocker) Unwrap() lock.Locker { return l.Locker }

func (l trackingLocker) TryAcquire(ctx context.Context, name string, opts ...lock.Option) (*lock.Handle, error) {
	l.ledger.track(name)
	h, err := l.Locker.TryAcquire(ctx, name, opts...)
	if err == nil {
		l.ledger.confirmLater(h)
		if strings.HasSuffix(name, "/0") { // the first extra lock
			l.member.extra.Store(h)
		}
	}
	return h, err
}
