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
func (st *store) Detach(ctx context.Context, c *driver.Claim) {
	c.Op = driver.Renew
	c.Answer = driver.Answer{}
	renewed := st.runRenewal(ctx, []*driver.Claim{c}).asked[0].yes
	if c.State != driver.Granted {
		return
	}
	cs := st.stateOf(c)
	cs.markReleased() // a late refill could bring the lock back after another process has freed it
	ctx, cancel := context.WithTimeout(ctx, min(st.o.NodeTimeout, c.TTL/4))
	defer cancel()
	st.poll(ctx, ctx, func(i int) {
		if renewed&(1<<i) == 0 {
			st.nodes[i].copyLock(ctx, cs, cs.renewalTTL(c.TTL))
		}
	}, func() bool { return false })
}

// copyRetryDelay is the pause after a server had another claim's entry. That is usually an offer,
// or the vote for a claim that is about to yield it.
const copyRetryDelay = 20 * time.Millisecond

// copyLock asks the server for a lock that a majority has just confirmed, until it fails or gives
// the lock, or ctx ends.
func (n *node) copyLock(ctx context.Context, cs *claimState, ttl time.Duration) {
	for ctx.Err() == nil {
		number := cs.begin(ttl, []int{n.i})
		entry := cs.entry(number, cs.owner)
		ms := ttl.Milliseconds()
		answers, t, err := n.acquire(ctx, []operation{{opTake, &cs.keys, &entry, &ms}}, true)
		answer := any(nil)
		if err == nil {
			answer = answers[0]
		}
		cs.recordAcquire(n.i, number, false, answer, t.latest, err)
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
func (st *store) Resume(ctx context.Context, c *driver.Claim) {
	if err := st.keyspace.CheckName(c.Name); err != nil {
		c.Answer = driver.Answer{State: driver.Gone, Err: err}
		return
	}
	c.Op = driver.Renew
	c.Data = nil
	cs := st.stateOf(c)
	id := c.ID
	sent := driver.Now()
	entries, errs := st.gather(ctx, func(ctx context.Context, n *node) (foundEntry, error) {
		answers, _, err := n.exec(ctx, noGrants, []operation{{opFind, &cs.keys, &id, new(int64)}})
		if err != nil {
			return foundEntry{}, err
		}
		return parseFound(answers[0]), nil
	})
	// Its requests must supersede those of earlier processes, also at servers that did not answer.
	cs.number = st.clocks.Now()
	cs.wasHeld = true
	cs.resumed = true
	var left []time.Duration
	var failed []error
	for i, e := range entries {
		cs.nodes[i] = nodeState{number: e.number, presence: maybePresent}
		if errs[i] != nil {
			cs.nodes[i].findErr = st.nodes[i].Classify(errs[i])
			failed = append(failed, cs.nodes[i].findErr)
		} else if e.number > 0 {
			cs.number = max(cs.number, e.number)
			cs.arrival = e.arrival
			cs.owner = e.owner
			left = append(left, e.left)
		}
	}
	switch {
	case len(left) >= st.quorum:
		slices.Sort(left)
		cs.detachedUntil = sent.Add(min(left[len(left)-st.quorum], st.o.MaxTTL))
		st.renew(ctx, []*driver.Claim{c})
	case len(left)+len(failed) < st.quorum:
		c.Answer = driver.Answer{State: driver.Gone, Err: driver.ErrTaken}
	default:
		c.Answer = driver.Answer{Err: st.quorumError(fmt.Sprintf("%d of %d servers have the lock, %d are needed", len(left), len(st.nodes), st.quorum), failed)}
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
		e.left = time.Duration(ms) * time.Millisecond
		e.owner = m[4]
	}
	return e
}

// renewalTTL returns ttl, or what is left of a resumed lock if that is more. A server that has
// lost the lock then gets it for as long as the others have it.
func (cs *claimState) renewalTTL(ttl time.Duration) time.Duration {
	if !cs.resumed {
		return ttl
	}
	return max(ttl, cs.detachedUntil.Left(driver.Now()))
}

// Namespace implements [driver.Detacher]. It does not depend on the order of the servers.
func (st *store) Namespace() string {
	db := 0
	for _, n := range st.nodes {
		db = max(db, n.Client.Theirs.Options().DB)
	}
	return st.keyspace.Namespace(db)
}
