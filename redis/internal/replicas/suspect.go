package replicas

import (
	"context"
	"fmt"
	"math"
	"time"
)

const (
	shortPause = 3 * time.Second  // Sentinels name the new master within 2 s of an ordinary promotion
	longPause  = 30 * time.Second // within 20 s they make any other master a replica again
)

// evidence is why a replica may be the new master.
type evidence int

const (
	silent     evidence = iota // it is not attached, and nobody knows more
	detached                   // it lives, and has just lost its link
	isMaster                   // it says that it has replaced the master
	promoted                   // a Sentinel is promoting it, or names it as the master
	noSentinel                 // no Sentinel has ever listed the replicas
)

// suspect is a replica that may be the new master.
type suspect struct {
	addr     string // "" if it is not known
	evidence evidence
}

// pause returns for how long writes pause because of s.
func (s suspect) pause() time.Duration {
	switch s.evidence {
	case promoted:
		return math.MaxInt64
	case isMaster:
		return longPause
	default:
		return shortPause
	}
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
	case noSentinel:
		return "no Sentinel answers, so a failover may be under way"
	default:
		return replica + " has left its master, and may become the new one"
	}
}

// Question asks whether a replica may have replaced the master that has just answered found.
type Question struct {
	found, last Info
	gap         time.Duration // since last
	missing     []Replica     // those of last, and the suspects, that found lacks
	paused      bool
}

// Answer answers a Question.
type Answer struct {
	suspects []suspect
	absent   bool // Sentinels know a replica that is not attached
}

// Ask gets an Answer. It is nil for a client that would not find a new master.
type Ask func(context.Context, Question) Answer

// Guess is the Ask of a client that cannot ask anybody.
func Guess(_ context.Context, q Question) (a Answer) {
	if q.last.follows(q.found.ID) { // the client is back at the master that was replaced
		return Answer{suspects: []suspect{{evidence: silent}}}
	}
	var online []suspect
	for _, r := range q.missing {
		if r.Online {
			online = append(online, suspect{r.Addr, silent})
		}
	}
	if q.found.ID != q.last.ID { // one of the missing replicas may be this master
		justPromoted := q.found.follows(q.last.ID) && q.gap < oneFailoverWithin
		if justPromoted || len(q.found.Attached) >= len(q.last.Attached) {
			return a
		}
	}
	return Answer{suspects: online}
}

// oneFailoverWithin is the time between two INFOs in which Guess assumes only one failover.
const oneFailoverWithin = 10 * time.Second
