package main

import (
	"os"
	"slices"
	"strings"
	"time"

	"github.com/interlock-go/lock"
)

// job is a command that runs under a lock.
type job struct {
	handle  *lock.Handle
	argv    []string
	env     []string
	grace   time.Duration   // from SIGTERM to SIGKILL
	limit   time.Duration   // from the start to SIGTERM; 0 for none
	renewed <-chan struct{} // gets a value after each renewal
	signals chan os.Signal  // to pass on to COMMAND
	report  *reporter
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
}

// succeeded reports whether COMMAND ran to its end and succeeded. One that was asked to
// stop may exit with 0 before its work is done.
func (e ending) succeeded() bool {
	return e.code == 0 && e.err == nil && !e.told && !e.asked && !e.signaled
}

const maxKillGrace = 10 * time.Second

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
