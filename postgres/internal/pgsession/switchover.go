package pgsession

import (
	"context"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/interlock-go/lock/internal/storekit/dialer"
	"github.com/interlock-go/lock/internal/storekit/errclass"
	"github.com/interlock-go/lock/postgres/internal/pgconnect"
	"github.com/interlock-go/lock/postgres/internal/pgerr"
	"github.com/interlock-go/lock/postgres/internal/pgserver"
)

// After a switchover the old primary may stay up. New processes then take locks at the new
// primary, so running processes must leave the old primary although their sessions still work.
// This file finds a host name or a proxy that has moved. For a listed standby, see promotion.go.

// ProbeInterval is the longest pause that the caller may leave between two calls of Probe.
const ProbeInterval = 10 * time.Second

// Probe connects as a new process would, and ends the sessions if that leads to another server. It
// lends the connection to use. While there is no session, it opens no connection.
//
// A new address alone proves nothing, since one server may have many. But if the host name has moved
// to a server that refuses the probe, other clients may acquire the same locks there, so Probe ends
// the sessions in that case too.
func (c *Client) Probe(use func(pg *pgconn.PgConn, pooled bool)) {
	c.standby.closeIfIdle(ProbeInterval)
	sessions := c.all()
	if len(sessions) == 0 {
		return
	}
	var server string
	o := pgconnect.QueryOptions()
	o.Validate = func(ctx context.Context, to pgconnect.Candidate) (err error) {
		server, err = pgserver.PrimaryID(ctx, to.Conn, "")
		return err
	}
	conn, err := c.connector.ConnectInOrder(c.life, o)
	if err == nil {
		stopUnlessOn(server, sessions)
		pooled := slices.ContainsFunc(sessions, func(s *Session) bool { return s.Server.Pooled })
		use(conn, pooled)
		pgconnect.Close(conn)
	} else if pgerr.IsOutOfConnections(err) || errclass.PermanentInPostgres(err) {
		c.stopIfMoved(sessions)
	}
}

// stopIfMoved ends the sessions whose host name no longer resolves to their address. If the last DNS
// lookup was the first without that address, it waits for the dialer's decision.
func (c *Client) stopIfMoved(sessions []*Session) {
	ctx, cancel := context.WithTimeout(c.life, 2*dialer.LeaveAfter)
	defer cancel()
	ticks := time.Tick(dialer.LeaveAfter / 20)
	for len(sessions) > 0 {
		for _, s := range sessions {
			if dialer.Moved(s.conn) {
				s.Stop(ErrMoved)
			}
		}
		sessions = slices.DeleteFunc(sessions, func(s *Session) bool { return s.Err() != nil || !dialer.Absent(s.conn) })
		select {
		case <-ticks:
		case <-ctx.Done():
			return
		}
	}
}

// stopUnlessOn ends the sessions whose server ID differs from server.
func stopUnlessOn(server string, sessions []*Session) {
	for _, s := range sessions {
		if s.Server.ID != server {
			s.Stop(ErrMoved)
		}
	}
}
