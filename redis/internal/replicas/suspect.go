package replicas

import (
	"context"
	"fmt"
	"time"

	"github.com/interlock-go/lock/internal/stores/redisconn"
)

const (
	shortPause = 3 * time.Second  // Sentinels name the new master within 2 s of an ordinary promotion
	longPause  = 30 * time.Second // within 20 s they make any other master a replica again
)

// evidence is why a replica may be the new master.
type evidence int

const (
	silent    evidence = iota // it is not attached, and nobody knows more
	detached                  // it lives, and has just lost its link
	isMaster                  // it says that it has replaced the master
	promoted                  // a Sentinel is promoting it, or names it as the master
	stalled                   // it has left just now, and neither answers nor refuses; no Sentinel can be asked
	allSilent                 // it is silent, and so is every Sentinel
)

// suspect is a replica that may be the new master.
type suspect struct {
	addr     string // "" if it is not known
	evidence evidence
}

// pause is the time for which writes wait because of one suspect.
type pause struct {
	evidence evidence
	until    time.Time
}

// after returns the pause once e has been found. p is zero for a new suspect.
func (p pause) after(e evidence, now time.Time) pause {
	isKnown := e == p.evidence && e != promoted
	wasCertain := p.evidence == promoted || p.evidence == isMaster
	onlySilent := e == silent && p.evidence != allSilent
	refutesNothing := onlySilent || e == allSilent && wasCertain
	if !p.until.IsZero() && (isKnown || refutesNothing) {
		return p
	}
	if e != silent && e != detached {
		return pause{e, now.Add(longPause)}
	}
	return pause{e, now.Add(shortPause)}
}

func (s suspect) String() string {
	replica := "a replica"
	if s.addr != "" {
		replica = "replica " + s.addr
	}
	switch s.evidence {
	case promoted:
		return fmt.Sprintf("the Sentinels are making %s the master", replica)
	case isMaster:
		return replica + " has replaced the master"
	case allSilent:
		return replica + " has left its master, and neither it nor a Sentinel answers"
	default:
		return replica + " has left its master, and may become the new one"
	}
}

// Question asks whether a replica may have replaced the master that has just answered found.
type Question struct {
	found, last Info
	gap         time.Duration // since last
	took        time.Duration // the round trip behind found
	missing     []Replica     // those of last, and the suspects, that found lacks
	paused      bool
}

// hasSuccessors reports whether others have taken the place of the missing replicas while the store was
// idle. In Kubernetes each restart gives a replica a new address.
func (q *Question) hasSuccessors() bool {
	return !q.paused && q.gap >= idleAfter && q.found.Responsive() >= q.last.Responsive()
}

// hasJustLost reports whether the replica at addr was responsive a moment ago.
func (q *Question) hasJustLost(addr string) bool {
	at := indexOf(q.last.Attached, addr)
	return at >= 0 && q.last.Attached[at].Responsive && q.gap < idleAfter
}

const (
	// askTimeout is how long the Sentinels, and then the replicas, may take to answer.
	askTimeout = 500 * time.Millisecond
	// askTrips is how many round trips an answer takes on a new connection.
	askTrips = 5
)

// timeout is longer in a pause, since silence could end that.
func (q *Question) timeout() time.Duration {
	if q.paused {
		return q.atLeast(2 * askTimeout)
	}
	return q.atLeast(askTimeout)
}

// atLeast lengthens d for a distant or overloaded client, which must not take its own delay for silence.
func (q *Question) atLeast(d time.Duration) time.Duration {
	return max(d, min(askTrips*q.took, redisconn.SentinelTimeout))
}

// Answer answers a Question.
type Answer struct {
	suspects []suspect
	absent   bool // a known replica is not attached, and may return
}

// Ask gets an Answer. It is nil for a client that would not find a new master.
type Ask func(context.Context, Question) Answer
