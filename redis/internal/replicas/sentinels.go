package replicas

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/interlock-go/lock/internal/stores/redisconn"
)

// briefTimeout is how long a Sentinel is waited for if a probe can stand in, or if it has already let a
// whole timeout pass.
const briefTimeout = 100 * time.Millisecond

var errNoSentinel = errors.New("no Sentinel has listed the replicas in time")

// Sentinels asks the Sentinels of a URL.
type Sentinels struct {
	conn *redisconn.Sentinels

	mu   sync.Mutex
	last views // the latest answers, for when there are none
}

// NewSentinels returns the Sentinels that conn leads to.
func NewSentinels(conn *redisconn.Sentinels) *Sentinels { return &Sentinels{conn: conn} }

// Check returns an error unless a Sentinel answers what Ask asks. If they fall silent later, Ask
// knows which replicas to probe.
func (s *Sentinels) Check(ctx context.Context) error {
	got, err := s.collect(ctx, collection{
		brief: briefTimeout, timeout: redisconn.SentinelTimeout,
		enough: func(views) bool { return true }, usable: func(views, bool) bool { return false },
	})
	if got != nil {
		return nil
	}
	return cmp.Or(err, errNoSentinel)
}

// Ask is the Ask for the master at addr. If no Sentinel names it, Ask closes the connections to it.
func (s *Sentinels) Ask(ctx context.Context, q Question, addr string) Answer {
	got, _ := s.collect(ctx, collectionFor(&q, addr))
	if replica, ok := got.replacement(&q.found, addr); ok {
		if !got.name(addr) {
			s.conn.SetMaster(replica)
		}
		return Answer{suspects: []suspect{{replica, promoted}}, absent: true}
	}
	if got != nil {
		return weighDoubts(ctx, &q, got.doubts(q, addr, got.heard()), s.conn.InfoOf)
	}
	s.mu.Lock()
	last := s.last
	s.mu.Unlock()
	a := weighDoubts(ctx, &q, last.doubts(q, addr, some), s.conn.InfoOf)
	for i := range a.suspects {
		if a.suspects[i].evidence == silent {
			a.suspects[i].evidence = allSilent
		}
	}
	return a
}

// collection says when to stop waiting for the Sentinels: once their answers are enough, or after the
// brief time if they are usable, or at the timeout.
type collection struct {
	brief, timeout time.Duration
	enough         func(views) bool
	usable         func(v views, restAreSilent bool) bool
}

// collectionFor returns the collection that answers q for the master at addr.
func collectionFor(q *Question, addr string) collection {
	return collection{
		brief: q.atLeast(briefTimeout), timeout: q.timeout(),
		enough: func(v views) bool { return v.settle(*q, addr) },
		usable: func(v views, restAreSilent bool) bool {
			if v == nil {
				return !q.paused && restAreSilent
			}
			if q.paused || !v.name(addr) {
				return false
			}
			return restAreSilent || v.probesSettle(*q, addr)
		},
	}
}

// collect asks one Sentinel, and the others unless it answers promptly and that is enough.
func (s *Sentinels) collect(ctx context.Context, c collection) (got views, err error) {
	began := time.Now()
	poll := s.conn.Poll()
	if poll.SilentFor(c.timeout) {
		poll.AskOthers(nil)
	}
	for !poll.Done() && ctx.Err() == nil && time.Since(began) < c.timeout {
		v, ok := poll.Next(ctx, min(briefTimeout, c.timeout-time.Since(began)))
		if ok && v.Err != nil {
			err = errors.Join(err, v.Err)
		} else if ok {
			got = append(got, v)
			if poll.Prefer(v); c.enough(got) {
				break
			}
		}
		askedAll := !poll.AskOthers(v.Peers)
		if !ok && askedAll && time.Since(began) >= c.brief && c.usable(got, poll.SilentFor(c.timeout)) {
			break
		}
	}
	if got != nil {
		s.mu.Lock()
		s.last = got
		s.mu.Unlock()
	}
	return got, err
}

// weighDoubts asks the replicas about which the Sentinels leave a doubt.
func weighDoubts(ctx context.Context, q *Question, doubts map[string]doubt, infoOf InfoOf) (a Answer) {
	var addrs []string
	for _, addr := range slices.Sorted(maps.Keys(doubts)) {
		if doubts[addr].needsProbe {
			addrs = append(addrs, addr)
		} else {
			a.absent = true
		}
	}
	for i, f := range probe(ctx, infoOf, addrs, q) {
		d := doubts[addrs[i]]
		if f == tookOver && d.notPromoted { // the Sentinels will make it a replica again
			f = justLeft
		}
		if s, ok := f.suspect(addrs[i], d.likely); ok {
			a.suspects = append(a.suspects, s)
		}
		a.absent = a.absent || f != attached
	}
	return a
}
