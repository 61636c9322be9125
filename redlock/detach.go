package redlock

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"time"

	"github.com/interlock-go/lock/driver"
)

var _ driver.Detacher = (*store)(nil)

// Detach implements [driver.Detacher]. It renews the lock on a majority, and then tries to put it
// on the other servers, since no renewal will.
func (s *store) Detach(ctx context.Context, c *driver.Claim) {
	c.Op, c.Answer = driver.Renew, driver.Answer{}
	renewed := s.runRenewal(ctx, []*driver.Claim{c}).asked[0].yes
	if c.State != driver.Granted {
		return
	}
	h := s.stateOf(c)
	h.markReleased() // a late refill could bring the lock back after another process has freed it
	ctx, cancel := context.WithTimeout(ctx, min(s.o.NodeTimeout, c.TTL/4))
	defer cancel()
	s.poll(ctx, ctx, func(i int) {
		if renewed&(1<<i) == 0 {
			s.nodes[i].copyLock(ctx, h, h.renewalTTL(c.TTL))
		}
	}, func() bool { return false })
}

// copyRetryDelay is the pause after a server had another claim's entry. That is usually an offer,
// or the vote for a claim that is about to yield it.
const copyRetryDelay = 20 * time.Millisecond

// copyLock asks the server for a lock that a majority has just confirmed, until it fails or gives
// the lock, or ctx ends.
func (n *node) copyLock(ctx context.Context, h *claimState, ttl time.Duration) {
	for ctx.Err() == nil {
		number := h.begin(ttl, []int{n.i})
		entry, ms := h.entry(number, h.owner), ttl.Milliseconds()
		answers, t, err := n.acquire(ctx, []operation{{opTake, &h.keys, &entry, &ms}}, true)
		answer := any(nil)
		if err == nil {
			answer = answers[0]
		}
		h.recordAcquire(n.i, number, false, answer, t.latest, err)
		if _, held := answer.(string); !held {
			return
		}
		select {
		case <-time.After(copyRetryDelay):
		case <-ctx.Done():
		}
	}
}

// Resume implements [driver.Detacher]. It rebuilds the claim from its entries, and renews it.
func (s *store) Resume(ctx context.Context, c *driver.Claim) {
	if err := s.keyspace.CheckName(c.Name); err != nil {
		c.Answer = driver.Answer{State: driver.Gone, Err: err}
		return
	}
	c.Op, c.Data = driver.Renew, nil
	h, id, sent := s.stateOf(c), c.ID, driver.Now()
	entries, errs := s.gather(ctx, func(ctx context.Context, n *node) (foundEntry, error) {
		answers, _, err := n.exec(ctx, noGrants, []operation{{opFind, &h.keys, &id, new(int64)}})
		if err != nil {
			return foundEntry{}, err
		}
		return parseFound(answers[0]), nil
	})
	// Its requests must supersede those of earlier processes, also at servers that did not answer.
	h.number, h.wasHeld, h.resumed = s.clocks.Now(), true, true
	var left []time.Duration
	var failed []error
	for i, e := range entries {
		h.nodes[i] = nodeState{number: e.number, presence: maybePresent}
		if errs[i] != nil {
			h.nodes[i].findErr = s.nodes[i].Classify(errs[i])
			failed = append(failed, h.nodes[i].findErr)
		} else if e.number > 0 {
			h.number, h.arrival, h.owner, left = max(h.number, e.number), e.arrival, e.owner, append(left, e.left)
		}
	}
	switch {
	case len(left) >= s.quorum:
		slices.Sort(left)
		h.detachedUntil = sent.Add(min(left[len(left)-s.quorum], s.o.MaxTTL))
		s.renew(ctx, []*driver.Claim{c})
	case len(left)+len(failed) < s.quorum:
		c.Answer = driver.Answer{State: driver.Gone, Err: driver.ErrTaken}
	default:
		c.Answer = driver.Answer{Err: s.quorumError(fmt.Sprintf("%d of %d servers have the lock, %d are needed", len(left), len(s.nodes), s.quorum), failed)}
	}
}

// foundEntry is a claim's entry on one server.
type foundEntry struct {
	left            time.Duration
	arrival, number int64 // number is 0 if the claim does not have the lock there
	owner           string
}

// foundPattern matches the reply to opFind, unless the lock is released.
var foundPattern = regexp.MustCompile(`(?s)^(-?\d+) \S+ (\d+)-(\d+) (.*)$`)

func parseFound(reply any) (e foundEntry) {
	text, _ := reply.(string)
	if m := foundPattern.FindStringSubmatch(text); m != nil {
		ms, _ := strconv.ParseInt(m[1], 10, 64)
		e.arrival, _ = strconv.ParseInt(m[2], 10, 64)
		e.number, _ = strconv.ParseInt(m[3], 10, 64)
		e.left, e.owner = time.Duration(ms)*time.Millisecond, m[4]
	}
	return e
}

// renewalTTL returns ttl, or what is left of a resumed lock if that is more. A server that has
// lost the lock then gets it for as long as the others have it.
func (h *claimState) renewalTTL(ttl time.Duration) time.Duration {
	if !h.resumed {
		return ttl
	}
	return max(ttl, h.detachedUntil.Left(driver.Now()))
}

// Namespace implements [driver.Detacher]. It does not depend on the order of the servers.
func (s *store) Namespace() string {
	db := 0
	for _, n := range s.nodes {
		db = max(db, n.Client.Theirs.Options().DB)
	}
	return s.keyspace.Namespace(db)
}
