package main

import (
	"context"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/interlock-go/lock"
)

// job is a command that runs under one or more locks.
type job struct {
	locks   lock.Handles // its own comes first
	oncePer bool         // a failure is retried, so no process may outlast one
	argv    []string
	env     []string
	grace   time.Duration   // from SIGTERM to SIGKILL
	limit   time.Duration   // from the start to SIGTERM; 0 for none
	renewed <-chan struct{} // gets a value after each renewal
	signals chan os.Signal  // to pass on to COMMAND
	report  *reporter
}

// deadline returns when the job must be dead unless a renewal comes, and the lock that decides
// this. The time is zero if no clock ends any of the locks.
func (j *job) deadline() (at time.Time, earliest *lock.Handle) {
	earliest = j.locks[0]
	for _, h := range j.locks {
		end := h.Deadline()
		if end.IsZero() {
			continue
		}
		end = end.Add(-killMargin(h.TTL()))
		if at.IsZero() || end.Before(at) {
			at, earliest = end, h
		}
	}
	return at, earliest
}

// losses returns a channel that gets each of the locks when it ends.
func (j *job) losses() <-chan *lock.Handle {
	lost := make(chan *lock.Handle, len(j.locks))
	for _, h := range j.locks {
		context.AfterFunc(h.Context(), func() { lost <- h })
	}
	return lost
}

// ending is how a job ended.
type ending struct {
	code        int
	told        bool  // it was ended because of the lock
	timedOut    bool  // and the reason was --max-hold
	err         error // it could not be started or supervised
	survivors   bool  // some of its processes would not end
	atOnce      bool  // what it has started ends only with interlock, and the lock is lost
	asked       bool  // interlock got SIGINT or SIGTERM
	interrupted bool  // by Ctrl-C on a terminal that only COMMAND was reading
	signaled    bool  // interlock got a signal that may be a request to end, also SIGHUP or SIGQUIT
	left        bool  // some of its processes go on

	lock *lock.Handle // with told: the one that was lost, or about to expire
}

// succeeded reports whether COMMAND ran to its end and succeeded. One that was asked to
// stop may exit with 0 before its work is done.
func (e ending) succeeded() bool {
	return e.code == 0 && e.err == nil && !e.told && !e.asked && !e.signaled
}

const (
	maxKillGrace = 10 * time.Second
	// killTimeout is how long processes may take to exit after SIGKILL.
	killTimeout = 5 * time.Second
	// settleTime is how long the processes that COMMAND leaves are neither ended unasked nor
	// reported. A filter such as tee ends a moment after COMMAND, and systemd's signal may
	// reach COMMAND a moment before it comes through interlock.
	settleTime = 250 * time.Millisecond
)

// killGrace returns the time from SIGTERM to SIGKILL, for a TTL or for --max-hold.
func killGrace(d time.Duration) time.Duration { return min(d/4, maxKillGrace) }

// confirmedTTL returns how much time a renewal typically confirms. On ZooKeeper it proves a
// request that is about three ticks old, and the shortest TTL is six ticks or more.
func confirmedTTL(h *lock.Handle, g lock.Guarantees) time.Duration {
	if slices.Contains(strings.Split(g.Backend, "+"), "zookeeper") { // also as one of two stores
		return h.TTL() - g.MinTTL/2
	}
	return h.TTL()
}

// killMargin returns how long before the end of trust the group gets SIGKILL: on a busy
// machine it may take a while until the processes are dead.
func killMargin(ttl time.Duration) time.Duration { return min(ttl/10, time.Second) }

// The time from SIGTERM to SIGKILL if another may already have the lock.
const (
	takenGrace   = time.Second
	sessionGrace = time.Second / 4 // if a session ended: after that, Postgres gives the lock to the next in line
)
