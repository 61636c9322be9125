package pgsession

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/postgres/internal/pgconnect"
	"github.com/interlock-go/lock/postgres/internal/pgerr"
	"github.com/interlock-go/lock/postgres/internal/pgserver"
)

// standby finds out whether the WAL has been replicated to the synchronous standby.
// It does that with a commit that waits for the standby. The commit hangs while the
// standby does not answer, so it needs its own connection: on a session it would
// delay the pings.
type standby struct {
	client *Client
	down   atomic.Bool // it did not answer in time when last asked

	conn         *pgconn.PgConn // belongs to commitLoop while that runs
	waitCanceled bool           // the server stopped waiting for the standby

	mu      sync.Mutex
	running bool           // commitLoop is running
	used    driver.Instant // when a commit was last requested
	next    *syncCommit    // begins after the one under way
}

// syncCommit is one commit, shared by all callers that came before it was sent.
type syncCommit struct {
	done   chan struct{}
	server string // the server ID of the server that answered
	err    error
}

// IsStandbyDown reports whether the synchronous standby did not answer the last time. If so it asks
// again, in the background.
func (c *Client) IsStandbyDown() bool {
	if !c.standby.down.Load() {
		return false
	}
	c.standby.requestCommit()
	return true
}

// AwaitStandby returns nil once the synchronous standby has received everything that was in the WAL of
// the session's server at the time of the call.
func (s *Session) AwaitStandby(ctx context.Context) error {
	y := &s.client.standby
	limit := time.NewTimer(min(max(s.TTL/10, time.Second), s.TTL/3))
	defer limit.Stop()
	q := y.requestCommit()
	select {
	case <-q.done:
		if q.err == nil && q.server != s.Server.ID {
			return fmt.Errorf("%w: the primary changed before the fencing token was replicated", driver.ErrUnavailable)
		}
		return q.err
	case <-ctx.Done(): // says nothing about the standby
		return ErrNotReplicated
	case <-limit.C:
	}
	y.down.Store(true)
	return ErrNotReplicated
}

// requestCommit returns the next commit, and starts commitLoop if necessary.
func (y *standby) requestCommit() *syncCommit {
	y.mu.Lock()
	defer y.mu.Unlock()
	y.used = driver.Now()
	if y.next == nil {
		y.next = &syncCommit{done: make(chan struct{})}
	}
	if !y.running {
		y.running = true
		y.client.bg.Go(y.commitLoop)
	}
	return y.next
}

// commitLoop carries out commits until there are none left.
func (y *standby) commitLoop() {
	for {
		y.mu.Lock()
		q := y.next
		y.next = nil
		y.running = q != nil
		y.mu.Unlock()
		if q == nil {
			return
		}
		q.server, q.err = y.commit()
		y.down.Store(q.err != nil)
		close(q.done)
	}
}

// commit writes a WAL record, waits until it has reached the standby, and returns the server ID.
// The timeline would not do: Neon keeps it over a restart that loses unconfirmed WAL.
func (y *standby) commit() (string, error) {
	ctx, cancel := context.WithTimeout(y.client.life, pgconnect.RequestTimeout)
	defer cancel()
	for {
		reused := y.conn != nil && !y.conn.IsClosed()
		if !reused {
			conn, err := y.client.connector.Connect(ctx, y.options())
			if err != nil {
				return "", pgerr.ClassifyLogin(ctx, err)
			}
			y.conn = conn
		}
		y.waitCanceled = false
		row, err := pgconnect.QueryRow(ctx, y.conn, "SELECT "+pgserver.IDSQL+`, set_config('client_min_messages', 'warning', true),
			pg_logical_emit_message(true, 'interlock', set_config('synchronous_commit', 'on', true))`)
		unconfirmed := err == nil && y.waitCanceled
		if ctx.Err() != nil || unconfirmed {
			return "", ErrNotReplicated
		}
		if err == nil {
			onOtherServer := reused && string(row[0]) != y.client.LatestServer()
			if !onOtherServer {
				return string(row[0]), nil
			}
		} else {
			brokeWhileIdle := reused && y.conn.IsClosed()
			if !brokeWhileIdle {
				return "", pgerr.Classify(err)
			}
		}
		_ = y.conn.Close(ctx) // retry on a new connection
	}
}

// options allows cancel requests: of all statements that pgx sends, only this commit may wait for long.
func (y *standby) options() pgconnect.Options {
	o := pgconnect.QueryOptions()
	o.AllowCancel = true
	o.OnNotice = y.notice
	return o
}

// notice handles the server's warning that the wait for the standby was canceled,
// though the commit is done. Other notices do not matter.
func (y *standby) notice(_ *pgconn.PgConn, n *pgconn.Notice) {
	if n.Routine == "SyncRepWaitForLSN" || n.Routine == "" {
		y.waitCanceled = true
	}
}

// closeIfIdle closes a connection that was unused for d, before a proxy drops it unnoticed.
func (y *standby) closeIfIdle(d time.Duration) {
	y.mu.Lock()
	var conn *pgconn.PgConn
	if !y.running && driver.Now().Sub(y.used) >= d {
		conn = y.conn
		y.conn = nil
	}
	y.mu.Unlock()
	if conn != nil {
		pgconnect.Close(conn)
	}
}
