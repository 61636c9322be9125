package zkclient

import (
	"context"
	"errors"
	"fmt"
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
func identityOf(prefix Stat, err error) string {
	switch {
	case err == nil:
		return fmt.Sprintf("%x@%d", prefix.Czxid, prefix.Ctime)
	case errors.Is(err, zk.ErrNoNode):
		return noPrefix
	case errors.Is(err, zk.ErrNoAuth), errors.Is(err, ErrAuthRequired):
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

// ensemble is the one that a Client has joined.
type ensemble struct {
	pin       clusterpin.Pin
	processes sync.Map // by address, the origin.process of the last member there
	sessions  sync.Map // its keys are the Sessions that the servers have created
}

// admit returns an error unless a server is a member. The first server of a Client is one.
func (c *Client) admit(ctx context.Context, server Endpoint, o origin) error {
	e := &c.ensemble
	process, _ := e.processes.Load(server.Addr)
	switch pinned := e.pin.ID(); {
	case errors.Is(o.denial, ErrAuthRequired):
		return o.denial
	case o.identity == pinned:
	case o.denial != nil && pinned != "":
		return o.denial
	case pinned == "", process == o.process, c.currentIdentity(ctx) == o.identity:
		e.pin.Set(o.identity)
	}
	if e.pin.Check(o.identity) != nil {
		return e.pin.Explain(foreignError{o})
	}
	e.processes.Store(server.Addr, o.process)
	return nil
}

// currentIdentity reads the identity over a working connection. Without an answer it returns "".
func (c *Client) currentIdentity(ctx context.Context) string {
	sc := c.ensemble.workingConn()
	if sc == nil {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, sc.session.replyTimeout(0))
	defer cancel()
	p := getStat(c.config.Prefix).send(sc, nil)
	if err := p.wait(ctx); err != nil {
		return identityOf(Stat{}, err)
	}
	return identityOf(p.value, nil)
}

// LacksPrefix reports whether the ensemble was pinned without the prefix. Any empty ensemble would
// then pass for it.
func (c *Client) LacksPrefix() bool { return c.ensemble.pin.ID() == noPrefix }

// Pin returns the pin, which the caller tells of the locks that it holds.
func (c *Client) Pin() *clusterpin.Pin { return &c.ensemble.pin }

// Repin pins the identity that a working session shows, also if the prefix is gone. Call it before
// giving up a session that may be the only proof that a restarted server is a member.
func (c *Client) Repin(ctx context.Context) {
	pinned := c.ensemble.pin.ID()
	if id := c.currentIdentity(ctx); id != "" && id != hiddenPrefix {
		c.ensemble.pin.Update(pinned, id)
	}
}

// PinPrefix pins the prefix, which may have been created since the session began.
func (s *Session) PinPrefix(ctx context.Context) error {
	prefix, err := s.Stat(ctx, s.client.config.Prefix)
	if err == nil {
		s.client.ensemble.pin.Set(identityOf(prefix, nil))
	}
	return err
}

// workingConn returns the connection of any session that is neither broken nor stalled, or nil.
func (e *ensemble) workingConn() *serverConn {
	for s := range e.sessions.Range {
		if sc, _ := s.(*Session).currentConn(); sc != nil && sc.ctx.Err() == nil && sc.stalled() == nil {
			return sc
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
			e.processes.Store(a.server.Addr, a.process)
		}
	}
}

// followReplacement acts on failed attempts to connect, and reports whether it has pinned another
// ensemble. If all servers belong to that, the sessions end before the pin moves: other clients can
// already create the same nodes there.
func (c *Client) followReplacement(round []attempt) bool {
	e := &c.ensemble
	if e.checkReachable() {
		return false
	}
	ids := c.identities(round)
	if !e.pin.Replaced(ids) || c.dialer.Unconfirmed() != "" {
		return false
	}
	for s := range e.sessions.Range {
		s.(*Session).finish(fmt.Errorf("%w: all servers belong to a different ensemble now", zk.ErrSessionExpired))
	}
	if !e.pin.Follow(ids) {
		return false
	}
	e.setMembers(round)
	return true
}
