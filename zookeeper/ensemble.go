package zookeeper

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/go-zookeeper/zk"

	"github.com/interlock-go/lock/internal/storekit/clusterpin"
)

// ZooKeeper has no cluster ID. The creation of the prefix's node stands in for one: all members
// report the same zxid and time for it, and no release deletes it. Package clusterpin has the rules.
//
// An administrator may delete the prefix, though. So the pin follows what a server reports that is
// known to be a member: it has one of our sessions, or is the process that created one.

// Identities of servers that do not show the prefix.
const (
	noPrefix     = "no prefix"
	hiddenPrefix = "hidden prefix" // from this login
)

// identityOf returns the identity in the answer to a stat of the prefix, or "" if it has none.
func identityOf(prefix stat, err error) string {
	switch {
	case err == nil:
		return fmt.Sprintf("%x@%d", prefix.created, prefix.ctime)
	case errors.Is(err, zk.ErrNoNode):
		return noPrefix
	case errors.Is(err, zk.ErrNoAuth), errors.Is(err, errAuthRequired):
		return hiddenPrefix
	}
	return ""
}

// origin is what a new session shows of its server.
type origin struct {
	identity string
	denial   error // why the identity is hiddenPrefix
	// process is the session ID without its counter: the server's myid, and the millisecond in
	// which it began to serve.
	process int64
}

// foreignError is the error for a server of another ensemble.
type foreignError struct{ origin }

func (foreignError) Error() string {
	return "the server belongs to a different ensemble than the one that was opened"
}

func (foreignError) Unwrap() error { return clusterpin.ErrForeign }

// ensemble is the one that a store has opened.
type ensemble struct {
	pin       clusterpin.Pin
	processes sync.Map // by address, the origin.process of the last member there
	clients   sync.Map // its keys are the clients that have a session
}

// admit returns an error unless a server is a member. The first server of a store is one.
func (st *store) admit(ctx context.Context, server endpoint, o origin) error {
	e := &st.ensemble
	process, _ := e.processes.Load(server.addr)
	switch pinned := e.pin.ID(); {
	case errors.Is(o.denial, errAuthRequired):
		return o.denial
	case o.identity == pinned:
	case o.denial != nil && pinned != "":
		return o.denial
	case pinned == "", process == o.process, st.currentIdentity(ctx) == o.identity:
		e.pin.Set(o.identity)
	}
	if e.pin.Check(o.identity) != nil {
		return foreignError{o}
	}
	e.processes.Store(server.addr, o.process)
	return nil
}

// currentIdentity reads the identity over a working connection. Without an answer it returns "".
func (st *store) currentIdentity(ctx context.Context) string {
	l := st.ensemble.workingConn()
	if l == nil {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, l.c.replyTimeout(0))
	defer cancel()
	p := getStat(st.o.Prefix).send(l, nil)
	if err := p.wait(ctx); err != nil {
		return identityOf(stat{}, err)
	}
	return identityOf(p.value, nil)
}

// readPrefix pins the prefix, which may have been created since the session began.
func (s *session) readPrefix(ctx context.Context) error {
	prefix, err := s.stat(ctx, s.st.o.Prefix)
	if err == nil {
		s.st.ensemble.pin.Set(identityOf(prefix, nil))
	}
	return err
}

// makePrefix creates the prefix unless it exists, and pins it.
func (s *session) makePrefix(ctx context.Context) error {
	if err := s.makePath(ctx, s.st.o.Prefix, s.st.o.ownACL()); err != nil {
		return err
	}
	if err := s.readPrefix(ctx); !answered(err) {
		return err
	}
	return nil
}

// workingConn returns the connection of any session that is neither broken nor stalled, or nil.
func (e *ensemble) workingConn() *serverConn {
	for c := range e.clients.Range {
		if l, _ := c.(*client).currentConn(); l != nil && l.ctx.Err() == nil && l.stalled() == nil {
			return l
		}
	}
	return nil
}

// checkReachable tells the pin whether a connection works, and reports that.
func (e *ensemble) checkReachable() bool {
	if e.workingConn() == nil {
		e.pin.Miss()
		return false
	}
	_ = e.pin.Check(e.pin.ID()) // the call is what counts
	return true
}

// setMembers makes the servers that showed the pinned identity the only known members.
func (e *ensemble) setMembers(attempts []attempt) {
	e.processes.Clear()
	for _, a := range attempts {
		if a.identity == e.pin.ID() {
			e.processes.Store(a.server.addr, a.process)
		}
	}
}

// followReplacement acts on failed attempts to connect, and reports whether it has pinned another
// ensemble. If all servers belong to that, the sessions end before the pin moves: new Lockers can
// already take their locks there.
func (st *store) followReplacement(round []attempt) bool {
	e := &st.ensemble
	if e.checkReachable() {
		return false
	}
	ids := st.identities(round)
	if slices.ContainsFunc(ids, func(id string) bool { return id == "" || id != ids[0] }) || st.dialer.Unconfirmed() != "" {
		return false
	}
	for c := range e.clients.Range {
		c.(*client).finish(fmt.Errorf("%w: all servers belong to a different ensemble now", zk.ErrSessionExpired))
	}
	if !e.pin.Follow(ids) {
		return false
	}
	e.setMembers(round)
	return true
}
