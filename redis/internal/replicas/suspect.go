package replicas

import (
	"context"
	"fmt"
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

// pause is the time for which writes wait because of one suspect.
type pause struct {
	evidence evidence
	until    time.Time
}

// after returns the pause once e has been found. p is zero for a new suspect.
func (p pause) after(e evidence, now time.Time) pause {
	isNew := p.until.IsZero()
	switch {
	case !isNew && e == silent: // silence refutes nothing
		return p
	case !isNew && e == p.evidence && e != promoted:
		return p
	case e == promoted || e == isMaster:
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
	absent   bool // a known replica is not attached, and may return
}

// Ask gets an Answer. It is nil for a client that would not find a new master.
type Ask func(context.Context, Question) Answer
