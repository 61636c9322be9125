package postgres

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/outlive"
	"github.com/interlock-go/lock/postgres/internal/pgconnect"
)

// standby finds out whether the WAL has been replicated to the synchronous standby.
// It does that with a commit that waits for the standby. The commit hangs while the
// standby does not answer, so it needs its own connection: on a session with locks it
// would delay their confirmation.
type standby struct {
	st   *store
	down atomic.Bool // it did not answer in time when last asked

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
	server string // the serverID of the server that answered
	err    error
}

// unlockGrace lets a nearby server confirm an unlock before a call returns whose ctx has ended.
const unlockGrace = 25 * time.Millisecond

var errStandby = fmt.Errorf("%w: timeout replicating the fencing token to the synchronous standby", driver.ErrUnavailable)

// awaitTokens waits until the tokens of granted claims have reached the standby. If that is not
// confirmed, it withdraws the grants and releases the locks, so that they do not block other claims
// for long. The claims are on one session.
func (y *standby) awaitTokens(ctx context.Context, claims []*driver.Claim) {
	claims = slices.DeleteFunc(claims, func(c *driver.Claim) bool {
		return c.State != driver.Granted || !c.Data.(*claimState).standby
	})
	if len(claims) == 0 {
		return
	}
	s := claims[0].Data.(*claimState).s
	err := y.confirm(ctx, s)
	free := make([]*driver.Claim, len(claims))
	for i, c := range claims {
		c.Data.(*claimState).standby = err != nil
		f := *c
		f.Op = driver.Free
		f.Keep = 0
		free[i] = &f
	}
	if err == nil {
		return
	}
	ctx, cancel := outlive.By(ctx, unlockGrace)
	defer cancel()
	s.do(ctx, free)
	for i, c := range claims {
		c.Answer = driver.Answer{State: free[i].State, Err: err}
		if c.State == driver.Gone {
			c.Data = nil
		}
	}
}

// isDown reports whether the standby did not answer the last time. If so it starts another
// commit.
func (y *standby) isDown() bool {
	if !y.down.Load() {
		return false
	}
	y.requestCommit()
	return true
}

// confirm returns nil once the standby has received everything that was in the WAL of s's server
// at the time of the call.
func (y *standby) confirm(ctx context.Context, s *session) error {
	limit := time.NewTimer(min(max(s.ttl/10, time.Second), s.ttl/3))
	defer limit.Stop()
	q := y.requestCommit()
	select {
	case <-q.done:
		if q.err == nil && q.server != s.server {
			return fmt.Errorf("%w: the primary changed before the fencing token was replicated", driver.ErrUnavailable)
		}
		return q.err
	case <-ctx.Done(): // says nothing about the standby
		return errStandby
	case <-limit.C:
	}
	y.down.Store(true)
	return errStandby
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
		y.st.bg.Go(y.commitLoop)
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

// commit writes a WAL record, waits until it has reached the standby, and returns the serverID.
// The timeline would not do: Neon keeps it over a restart that loses unconfirmed WAL.
func (y *standby) commit() (string, error) {
	ctx, cancel := context.WithTimeout(y.st.life, requestTimeout)
	defer cancel()
	for {
		reused := y.conn != nil && !y.conn.IsClosed()
		if !reused {
			conn, err := y.st.connector.Connect(ctx, y.options())
			if err != nil {
				return "", classifyConnectError(ctx, err)
			}
			y.conn = conn
		}
		y.waitCanceled = false
		row, err := pgconnect.QueryRow(ctx, y.conn, "SELECT "+serverID+`, set_config('client_min_messages', 'warning', true),
			pg_logical_emit_message(true, 'interlock', set_config('synchronous_commit', 'on', true))`)
		unconfirmed := err == nil && y.waitCanceled
		if ctx.Err() != nil || unconfirmed {
			return "", errStandby
		}
		if err == nil {
			onOtherServer := reused && string(row[0]) != y.st.latestServer()
			if !onOtherServer {
				return string(row[0]), nil
			}
		} else {
			brokeWhileIdle := reused && y.conn.IsClosed()
			if !brokeWhileIdle {
				return "", classifyError(err)
			}
		}
		_ = y.conn.Close(ctx) // retry on a new connection
	}
}

// options allows cancel requests: of all statements that pgx sends, only this commit may wait for long.
func (y *standby) options() pgconnect.Options {
	o := queryOptions()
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
	if !y.running && !isRecent(y.used, d) {
		conn = y.conn
		y.conn = nil
	}
	y.mu.Unlock()
	if conn != nil {
		pgconnect.Close(conn)
	}
}
