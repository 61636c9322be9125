package pgsession

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/postgres/internal/pgconnect"
	"github.com/interlock-go/lock/postgres/internal/pgerr"
	"github.com/interlock-go/lock/postgres/internal/pgserver"
)

// pending is a session while pgconn still owns its connection.
type pending struct {
	*Session
	pg *pgconn.PgConn
}

// handshake records which server the session has reached. It refuses a standby.
func (s *pending) handshake(ctx context.Context) (err error) {
	s.Server, err = pgserver.Identify(ctx, s.pg)
	if err == nil {
		s.LivenessKey = s.client.newLivenessKey(s.Server.Database)
	}
	return err
}

// configure marks a new connection as the client's session, takes its liveness key and sets its
// timeouts. It refuses a session that is already marked, or that a proxy has routed to another server.
func (s *pending) configure(ctx context.Context) error {
	// A proxy may send this statement to another server than the handshake: see package pgserver.
	const mark = `SELECT CASE WHEN NOT pg_is_in_recovery() THEN set_config('%s', '%s', false) || pg_advisory_lock(%d, %d)::text END, ` + pgserver.IDSQL + `
		WHERE coalesce(current_setting('%[1]s', true), '') = ''`
	row, err := pgconnect.QueryRow(ctx, s.pg, fmt.Sprintf(mark, markSetting, s.mark, s.LivenessKey>>31, s.LivenessKey&(1<<31-1)))
	switch {
	case err != nil:
		return err
	case len(row) != 2:
		return errPooler // it already belongs to another client
	case row[0] == nil:
		return pgserver.ErrBalanced
	case string(row[1]) != s.Server.ID: // s.Server must describe the session's backend
		return ErrMoved
	}
	return s.setTimeouts(ctx)
}

// setTimeouts makes the server close a silent session after its TTL and no earlier, whatever the
// role's defaults are. It records whether the server accepts idle_session_timeout.
func (s *pending) setTimeouts(ctx context.Context) (err error) {
	var major int
	_, _ = fmt.Sscanf(s.pg.ParameterStatus("server_version"), "%d", &major) // as in "17.2" or "18beta1"
	ms := strconv.FormatInt(s.TTL.Milliseconds(), 10)
	set := "SET lock_timeout = 0; SET statement_timeout = 0; SET idle_in_transaction_session_timeout = " + ms
	interval := pgconnect.WholeSeconds(s.TTL / 3) // if the system lacks tcp_user_timeout, three of these must outlast trust
	set += fmt.Sprintf("; SET tcp_keepalives_idle = %d; SET tcp_keepalives_interval = %d; SET tcp_keepalives_count = 3", min(interval, time.Minute)/time.Second, interval/time.Second)
	if major >= 12 {
		set += "; SET tcp_user_timeout = " + ms
		set += "; SET plan_cache_mode = force_generic_plan" // planning for each waiter would double a statement's time
	}
	if major >= 17 {
		set += "; SET transaction_timeout = 0" // it would close the session of a waiter that sleeps for the lock delay
	}
	extras := []string{""} // the first that the server accepts is used
	if major >= 14 {
		// Not every system can check whether the client is gone, and not every pooler
		// accepts these settings.
		idle := "; SET " + idleTimeoutSetting + " = " + ms
		extras = []string{idle + "; SET client_connection_check_interval = 1000", idle, ""}
	}
	for _, extra := range extras {
		s.confirmed = driver.Now() // the timeout counts from here
		_, err = pgconnect.QueryRow(ctx, s.pg, set+extra)
		s.IdleTimeout = err == nil && extra != ""
		if !pgerr.IsFromServer(err) {
			break
		}
	}
	return err
}
