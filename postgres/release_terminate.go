package postgres

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/backoff"
	"github.com/interlock-go/lock/postgres/internal/pgconnect"
)

// termination frees the locks of a broken session, which could otherwise outlive it. Behind a
// Pgpool-II that would fail over, it only waits until the server has freed them.
type termination struct {
	dead  *session
	keys  string  // the SQL array of its locks
	proxy *pgpool // nil until there has been a backend to terminate
}

// terminateBackend moves an ended session to sessionFreed once a primary reports that its locks are
// freed, or once its TTL and one more second have passed. It gives up at Close.
func (s *session) terminateBackend(keys string) {
	defer close(s.terminated)
	t := &termination{dead: s, keys: keys}
	retry := backoff.Exponential{Min: 10 * time.Millisecond, Max: time.Second}
	expiry := driver.Now().Add(s.ttl + time.Second)
	for first := true; !expiry.Reached(driver.Now()); first = false {
		if freed, err := t.try(); err == nil && freed {
			break
		}
		if first {
			close(s.lingering)
		}
		select {
		case <-time.After(retry.Next()):
		case <-s.st.life.Done():
			return
		}
	}
	s.setState(sessionFreed)
}

// try chooses the server for tryOn. During a switchover no server may accept a new session, while
// the former primary still answers. The former primary is asked first only if it has just answered.
func (t *termination) try() (freed bool, err error) {
	if errors.Is(t.dead.err(), errReadOnly) {
		freed, err = t.tryFormerServer()
		if err == nil {
			return freed, nil
		}
	}
	freed, err = t.tryCurrentServer()
	if err != nil && errors.Is(t.dead.err(), errMoved) {
		return t.tryFormerServer()
	}
	return freed, err
}

// tryFormerServer asks at the session's own address, even if that server has become read-only or the
// host name no longer resolves to it.
func (t *termination) tryFormerServer() (freed bool, err error) {
	ctx, cancel := context.WithTimeout(t.dead.st.life, requestTimeout)
	defer cancel()
	o := queryOptions()
	o.FormerAddr = t.dead.addr
	o.Validate = func(ctx context.Context, c pgconnect.Candidate) error {
		_, err := primaryID(ctx, c.Conn, "") // a standby never reports the locks as freed
		return err
	}
	c, err := t.dead.st.connector.ConnectInOrder(ctx, o)
	if err != nil {
		return false, err
	}
	defer pgconnect.Close(c)
	return t.tryOn(ctx, plainConn{c})
}

// tryCurrentServer asks the server that new connections reach.
func (t *termination) tryCurrentServer() (freed bool, err error) {
	st := t.dead.st
	timeout := pgconnect.MaxLogin // the only server may be slow, and its silence ends a login sooner
	if len(st.connector.Addrs()) > 1 {
		timeout = requestTimeout
	}
	ctx, cancel := context.WithTimeout(st.life, timeout)
	defer cancel()
	err = st.withQuerier(ctx, t.dead.ttl, func(c querier) error {
		ctx, cancel := context.WithTimeout(ctx, requestTimeout)
		defer cancel()
		freed, err = t.tryOn(ctx, c)
		return err
	})
	return freed, err
}

// withQuerier runs do on a session with that TTL. If none is ready it uses a connection of its own,
// since a new session may be refused.
func (st *store) withQuerier(ctx context.Context, ttl time.Duration, do func(querier) error) error {
	if s := st.pool.ready(ttl); s != nil {
		defer st.pool.leave(s)
		return do(s)
	}
	return st.withConn(ctx, func(c *pgconn.PgConn) error { return do(plainConn{c}) })
}

// tryOn reports whether the dead session's locks are freed. If a backend still holds the session's
// liveness key, tryOn terminates that backend, unless Pgpool-II would fail over.
func (t *termination) tryOn(ctx context.Context, c querier) (freed bool, err error) {
	rows, err := c.query(ctx, fmt.Sprintf(findBackend, t.dead.livenessKey, t.dead.pid, t.keys))
	if err != nil || len(rows) == 0 {
		return false, err
	}
	pid, err := strconv.Atoi(rows[0][1])
	if pid == 0 {
		return rows[0][0] == "0", err
	}
	t.dead.mu.Lock()
	t.dead.foundAlive = true
	t.dead.mu.Unlock()
	if t.proxy == nil {
		proxy, err := detectPgpool(ctx, c)
		if err != nil {
			return false, err
		}
		t.proxy = &proxy
	}
	if !t.proxy.failsOver {
		_, err = c.query(ctx, fmt.Sprintf("SELECT %[3]s"+withLivenessKey+" AND pid = %[2]d", t.dead.livenessKey, pid, terminateSQL(pid)))
	}
	return false, err
}

const (
	// withLivenessKey finds a session. Behind a pooler another client may use its process by now, but
	// then the liveness key is gone.
	withLivenessKey = ` FROM pg_locks
		WHERE locktype = 'advisory' AND mode = 'ExclusiveLock' AND objsubid = 2 AND classid::bigint << 31 | objid::bigint = %[1]d`

	// findBackend takes a session's liveness key, process and locks. It returns how many locks remain,
	// and the process that holds the key, or 0. A standby does not know the locks of its primary, so
	// its count is never 0.
	//
	// A closing session frees its liveness key first. So the count includes the locks that its process
	// still holds, unless that process holds another session's liveness key.
	findBackend = `SELECT count(*) + pg_is_in_recovery()::int + (
		SELECT CASE WHEN bool_or(objsubid = 2 AND mode = 'ExclusiveLock') THEN 0
			ELSE count(*) FILTER (WHERE objsubid = 1 AND (classid::bigint << 32 | objid::bigint) IN (SELECT unnest('%[3]s'::bigint[]))) END
		FROM pg_locks WHERE locktype = 'advisory' AND pid = %[2]s), coalesce(min(pid), 0)` + withLivenessKey
)

// terminateSQL returns an expression for a querier, whose literal pid makes Pgpool-II expect the end
// of that backend. A login may terminate its own backends, but not while it acts as another role. So
// in that case the transaction leaves the role first.
func terminateSQL(pid int) string {
	return fmt.Sprintf(`CASE WHEN current_setting('role') = 'none' THEN pg_terminate_backend(%d)
		WHEN (SELECT count(set_config('role', 'none', true)) FROM pg_stat_get_activity(%[1]d) WHERE usesysid = quote_ident(session_user)::regrole) >= 0
		THEN pg_terminate_backend(%[1]d) END`, pid)
}
