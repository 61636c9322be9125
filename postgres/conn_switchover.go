package postgres

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/backoff"
	"github.com/interlock-go/lock/internal/storekit/dialer"
	"github.com/interlock-go/lock/internal/storekit/errclass"
)

// After a switchover the old primary may stay up. New processes then take locks at the new
// one, so running processes must leave the old one although their sessions still work.

// probeInterval is the longest pause between two checks of where a new connection leads.
const probeInterval = 10 * time.Second

// serverID is an SQL expression that differs between servers, even if one is a copy of the other.
const serverID = "extract(epoch FROM pg_postmaster_start_time())::text"

var (
	errMoved    = fmt.Errorf("%w: new connections reach a different server (switchover or restart)", driver.ErrUnavailable)
	errReadOnly = fmt.Errorf("%w: server became read-only (switchover)", driver.ErrUnavailable)
)

// The conditions for a writable server. ALTER DATABASE and ALTER ROLE change only new sessions,
// and a pooler hands out old ones, so the catalog counts too: its most specific entry.
const (
	sessionIsWritable = " AND current_setting('default_transaction_read_only') = 'off'"
	catalogIsWritable = ` AND (SELECT setconfig::text ~* 'default_transaction_read_only=(on|t|y|1)' FROM pg_db_role_setting
		WHERE setdatabase IN (0, %s) AND (setrole = 0 OR pg_get_userbyid(setrole) = session_user)
		AND setconfig::text ~* 'default_transaction_read_only=' ORDER BY setrole = 0, setdatabase = 0 LIMIT 1) IS NOT TRUE`
	// clientOverrides is true if the client's own configuration overrides the catalog.
	clientOverrides = " AND (SELECT source FROM pg_settings WHERE name = 'default_transaction_read_only') = 'client'"
)

// checkSuitable asks suitable about a server, in the state that a new session would find. If the
// server is writable it returns an SQL condition, with which each later statement checks that again.
func checkSuitable(ctx context.Context, c *pgconn.PgConn, suitable pgconn.ValidateConnectFunc) (writable string, err error) {
	row, err := queryRow(ctx, c, "SELECT "+thisDatabase+" WHERE true"+sessionIsWritable+fmt.Sprintf(catalogIsWritable, thisDatabase))
	switch {
	case len(row) > 0:
		return sessionIsWritable + fmt.Sprintf(catalogIsWritable, "'"+string(row[0])+"'::oid"), suitable(ctx, c)
	case err == nil:
		row, err = queryRow(ctx, c, "SELECT 1 WHERE true"+sessionIsWritable+clientOverrides)
	case isCode(err, "42501"): // the catalog is hidden
		row, err = queryRow(ctx, c, "SELECT 1 WHERE true"+sessionIsWritable)
	}
	switch {
	case len(row) > 0:
		return sessionIsWritable, suitable(ctx, c)
	case err != nil && !isCode(err, "42501"):
		return "", err
	}
	if _, err := queryRow(ctx, c, "BEGIN READ ONLY; SET LOCAL default_transaction_read_only = on"); err != nil {
		return "", err
	}
	refused := suitable(ctx, c)
	_, err = queryRow(ctx, c, "ROLLBACK")
	return "", cmp.Or(refused, err)
}

// switchoverLoop runs until Close. It opens no connection while the store has no session.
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
// A new address alone proves nothing, since one server may have many. But if the name has moved
// to a server that refuses to say which it is, others may get the same locks there.
func (st *store) probe() {
	sessions := st.pool.all()
	var server string
	conn, err := st.dialOnce(st.life, dialOptions{ttl: time.Minute, validate: func(ctx context.Context, c *pgconn.PgConn) (err error) {
		server, err = primaryID(ctx, c)
		return err
	}})
	if err == nil {
		stopUnlessOn(server, sessions)
		st.pool.measureRoom(st.life, conn, slices.ContainsFunc(sessions, func(s *session) bool { return s.pooled }))
		closeConn(conn)
	} else if isOutOfConnections(err) || errclass.PermanentInPostgres(err) {
		st.stopIfMoved(sessions)
	}
}

// stopIfMoved ends the sessions whose address has left its name. If the last lookup was the first
// without that address, it waits for the dialer's decision.
func (st *store) stopIfMoved(sessions []*session) {
	ctx, cancel := context.WithTimeout(st.life, 2*dialer.LeaveAfter)
	defer cancel()
	for ticks := time.Tick(dialer.LeaveAfter / 20); len(sessions) > 0; {
		for _, s := range sessions {
			if dialer.Moved(s.conn.Conn) {
				s.stop(errMoved)
			}
		}
		sessions = slices.DeleteFunc(sessions, func(s *session) bool { return s.err() != nil || !dialer.Absent(s.conn.Conn) })
		select {
		case <-ticks:
		case <-ctx.Done():
			return
		}
	}
}

// primaryID returns the serverID, or errReplica.
func primaryID(ctx context.Context, c *pgconn.PgConn) (string, error) {
	row, err := queryRow(ctx, c, "SELECT "+serverID+" WHERE NOT pg_is_in_recovery()")
	switch {
	case err != nil:
		return "", err
	case len(row) == 0:
		return "", errReplica
	}
	return string(row[0]), nil
}

func stopUnlessOn(server string, sessions []*session) {
	for _, s := range sessions {
		if s.server != server {
			s.stop(errMoved)
		}
	}
}
