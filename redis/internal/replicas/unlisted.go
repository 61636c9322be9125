package replicas

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"
)

// oneFailoverWithin is the time between two INFOs in which Guess assumes only one failover.
const oneFailoverWithin = 10 * time.Second

// Guess is the Ask of a client that cannot ask anybody.
func Guess(_ context.Context, q Question) (a Answer) {
	if q.last.follows(q.found.ID) { // the client is back at the master that was replaced
		return Answer{suspects: []suspect{{evidence: silent}}}
	}
	if q.found.ID != q.last.ID { // one of the missing replicas may be this master
		justPromoted := q.found.follows(q.last.ID) && q.gap < oneFailoverWithin
		isComplete := !q.paused && len(q.found.Attached) >= len(q.last.Attached)
		if justPromoted || isComplete {
			return a
		}
	}
	for _, r := range q.missing {
		if r.Online {
			a.suspects = append(a.suspects, suspect{r.Addr, silent})
		}
	}
	return a
}

// Unlisted asks the replicas that a store has seen, for a client that hides its Sentinels.
type Unlisted struct {
	infoOf InfoOf

	mu   sync.Mutex
	away map[string]time.Time // since when each has been down or detached
}

// NewUnlisted returns an Unlisted that has seen no replica.
func NewUnlisted(infoOf InfoOf) *Unlisted {
	return &Unlisted{infoOf: infoOf, away: make(map[string]time.Time)}
}

// Ask is an [Ask]. It checks what Guess suspects, and the replicas that may have returned unseen.
func (u *Unlisted) Ask(ctx context.Context, q Question) (a Answer) {
	guessed := Guess(ctx, q).suspects
	u.mu.Lock()
	maps.DeleteFunc(u.away, func(addr string, since time.Time) bool { return q.found.has(addr) || time.Since(since) > goneAfter })
	for _, r := range q.missing {
		if r.Addr != "" {
			u.away[r.Addr] = time.Now()
		}
	}
	addrs := slices.Sorted(maps.Keys(u.away))
	u.mu.Unlock()

	findings := probe(ctx, u.infoOf, addrs, &q)
	u.mu.Lock()
	defer u.mu.Unlock()
	for i, f := range findings {
		likely := slices.Contains(guessed, suspect{addrs[i], silent}) && !q.hasSuccessors()
		if s, ok := f.suspect(addrs[i], likely); ok {
			if f == noAnswer && q.hasJustLost(s.addr) {
				s.evidence = stalled
			}
			a.suspects = append(a.suspects, s)
		}
		if f == unclear || f == noAnswer || f == attached { // a silent host would delay each later Ask
			delete(u.away, addrs[i])
		}
	}
	if unnamed := (suspect{evidence: silent}); slices.Contains(guessed, unnamed) {
		a.suspects = append(a.suspects, unnamed)
	}
	a.absent = len(u.away) > 0
	return a
}
