package postgres

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/backoff"
	"github.com/interlock-go/lock/internal/storekit/dialer"
	"github.com/interlock-go/lock/internal/storekit/errclass"
	"github.com/interlock-go/lock/postgres/internal/pgconnect"
)

// After a switchover the old primary may stay up. New processes then take locks at the new
// primary, so running processes must leave the old primary although their sessions still work.
// This file finds a host name or a proxy that has moved. For a listed standby, see conn_promotion.go.

// probeInterval is the longest pause between two checks of where a new connection leads.
const probeInterval = 10 * time.Second

// serverID is an SQL expression that differs between servers, even if one is a copy of the other.
const serverID = "extract(epoch FROM pg_postmaster_start_time())::text"

var (
	errMoved    = fmt.Errorf("%w: new connections reach a different server (switchover or restart)", driver.ErrUnavailable)
	errReadOnly = fmt.Errorf("%w: server became read-only (switchover)", driver.ErrUnavailable)
)

// switchoverLoop probes for a new primary until Close. It opens no connection while the store has no
// session.
func (st *store) switchoverLoop() {
	for {
		select {
		case <-time.After(probeInterval - backoff.Jitter(probeInterval/5)):
		case <-st.life.Done():
			return
		}
		st.standby.closeIfIdle(probeInterval)
		if len(st.pool.all()) > 0 {
			st.probe()
		}
	}
}

// probe connects as a new process would, and ends the sessions if that leads to another server.
// A new address alone proves nothing, since one server may have many. But if the host name has moved
// to a server that refuses the probe, other clients may acquire the same locks there, so probe ends
// the sessions in that case too.
func (st *store) probe() {
	sessions := st.pool.all()
	var server string
	o := queryOptions()
	o.Validate = func(ctx context.Context, c pgconnect.Candidate) (err error) {
		server, err = primaryID(ctx, c.Conn, "")
		return err
	}
	conn, err := st.connector.ConnectInOrder(st.life, o)
	if err == nil {
		stopUnlessOn(server, sessions)
		pooled := slices.ContainsFunc(sessions, func(s *session) bool { return s.pooled })
		st.pool.measureRoom(st.life, conn, pooled)
		pgconnect.Close(conn)
	} else if isOutOfConnections(err) || errclass.PermanentInPostgres(err) {
		st.stopIfMoved(sessions)
	}
}

// stopIfMoved ends the sessions whose host name no longer resolves to their address. If the last DNS
// lookup was the first without that address, it waits for the dialer's decision.
func (st *store) stopIfMoved(sessions []*session) {
	ctx, cancel := context.WithTimeout(st.life, 2*dialer.LeaveAfter)
	defer cancel()
	ticks := time.Tick(dialer.LeaveAfter / 20)
	for len(sessions) > 0 {
		for _, s := range sessions {
			if dialer.Moved(s.conn) {
				s.stop(errMoved)
			}
		}
		sessions = slices.DeleteFunc(sessions, func(s *session) bool { return s.err() != nil || !dialer.Absent(s.conn) })
		select {
		case <-ticks:
		case <-ctx.Done():
			return
		}
	}
}

// primaryID returns the serverID, or errReplica. A server also counts as a standby unless it meets
// writable, a condition as in [pgconnect.Candidate].
func primaryID(ctx context.Context, c *pgconn.PgConn, writable string) (string, error) {
	row, err := pgconnect.QueryRow(ctx, c, "SELECT "+serverID+" WHERE NOT pg_is_in_recovery()"+writable)
	switch {
	case err != nil:
		return "", err
	case len(row) == 0:
		return "", errReplica
	}
	return string(row[0]), nil
}

// stopUnlessOn ends the sessions whose serverID differs from server.
func stopUnlessOn(server string, sessions []*session) {
	for _, s := range sessions {
		if s.server != server {
			s.stop(errMoved)
		}
	}
}
