// Package pgsession keeps sessions with a Postgres primary, and runs statements in them. It knows
// nothing of names, claims or holders. Its rules are:
//
//  1. A [Session] is one backend of a primary, and is never resumed or replaced. A standby is refused,
//     and so is a pooler that shares or switches backends.
//  2. A [Guarded] statement does nothing on any other backend, and its reply then ends the session.
//  3. Statements are sent once, and run in the order in which they were sent, also after their
//     caller has given up. The client cancels one only by ending the session. A reply is passed on
//     once its transaction has committed or failed.
//  4. [Session.Confirmed] is when the last answered, guarded statement was sent. The server keeps the
//     backend for the TTL from then, unless the connection is closed, the backend is terminated, or the
//     caller has lowered the timeout with [SetTimeout]. The client ends a session shortly before that.
//  5. While its owner is [Use.Holding], a session is pinged so that it notices a closed connection
//     within [LossDetection].
//  6. When a session ends, [Session.Err] is set and [Owner.OnEnd] is called in one step under
//     [Session.Mu]. The client closes the connection only after OnEnd's first function has returned.
//  7. Sessions end when new connections reach another primary: as a new session, [Client.Probe], or
//     the polls for a promoted standby find out.
//  8. The backend holds the advisory lock [Session.LivenessKey] for as long as it serves the session.
//
// pgx logs in, and then only encodes and decodes messages. reader.go says why.
package pgsession

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/await"
	"github.com/interlock-go/lock/postgres/internal/pgerr"
	"github.com/interlock-go/lock/postgres/internal/pgserver"
)

// Owner is what a session serves.
type Owner interface {
	// Accept is called before the session starts, and may use pg until it returns. An error
	// refuses the session.
	Accept(ctx context.Context, s *Session, pg *pgconn.PgConn) error
	// Use says how the owner depends on the session. Mu is held.
	Use() Use
	// OnTick is called several times a second until the session ends. It must not block.
	OnTick(silent bool)
	// OnEnd is called once, with Mu held. byServer means that the backend has ended. The results are
	// called without Mu, before and after the connection is closed.
	OnEnd(byServer bool) (beforeClose, afterClose func())
}

// Use says how an owner depends on its session.
type Use struct {
	Holding   bool // it must learn of the session's end promptly
	Finishing bool // a silent session must stay open, as it does for Holding
	Abandoned bool // the session is no longer pinged, and left to expire
}

// Session is a connection that the server closes once it has been idle for the TTL
// (idle_session_timeout). It is not one of the application's pool, because a driver closes the
// connection of a canceled statement.
type Session struct {
	// These are constant once the session is open.
	TTL         time.Duration
	Addr        string // the address that was dialled
	Server      pgserver.Info
	IdleTimeout bool  // the server has idle_session_timeout; otherwise only TCP ends a silent session
	LivenessKey int64 // two 31-bit numbers
	client      *Client
	owner       Owner
	slowTicks   int           // takes the place of maxReplyTicks if the login has shown a slower server
	mark        string        // identifies the session at the server: see markSetting
	writable    string        // follows each guard: see [pgconnect.Candidate]
	conn        net.Conn      // the socket
	done        chan struct{} // closed at the end

	// These belong to the sender: see pipeline.go.
	sender   chan struct{}   // a semaphore
	out      *exchange       // the exchange that the sender is writing
	prepared map[string]bool // statements that the server knows; readLoop adds to it while senders are kept waiting

	// A probe has no sender, so a mutex keeps the pipeline and the socket in the same order.
	writeMu sync.Mutex // is locked before Mu
	writer  io.Writer  // conn, or TLS over it

	// Mu guards the rest, and the owner's state. Only the functions in parentheses change these fields.
	Mu        sync.Mutex
	changed   await.Signal          // wakes waitUntil
	cause     atomic.Pointer[error] // why it ended; nil until then (stopAs)
	pipeline  []*exchange           // the unanswered exchanges, in order (send, probeIfUnanswered, finish)
	answered  uint64                // how many exchanges have left the pipeline (finish)
	confirmed driver.Instant        // (finish)
	pingErr   error                 // the server's answer to the last ping (Ping)
}

// Err returns why the session has ended, or nil. It may be called with or without Mu.
func (s *Session) Err() error {
	if cause := s.cause.Load(); cause != nil {
		return *cause
	}
	return nil
}

// Confirmed returns the time from which the session's TTL counts. Mu is held.
func (s *Session) Confirmed() driver.Instant { return s.confirmed }

// Notify makes the callers of Await check their conditions again. Mu is held.
func (s *Session) Notify() { s.changed.Notify() }

// waitUntil blocks until ready returns true. It fails if ctx is done first, or if the session has
// ended. It calls ready with s.Mu held.
func (s *Session) waitUntil(ctx context.Context, ready func() bool) error {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	for s.Err() != nil || !ready() {
		if cause := cmp.Or(s.Err(), ctx.Err()); cause != nil {
			return fmt.Errorf("%w: %w", driver.ErrUnavailable, cause)
		}
		changed := s.changed.Next()
		s.Mu.Unlock()
		select {
		case <-changed:
		case <-ctx.Done():
		}
		s.Mu.Lock()
	}
	return nil
}

// Await blocks until ready returns true, which it calls with Mu held. It fails if ctx is done, the
// session ends, or the server is silent. It waits at least a tick for a silent server, since the
// answers may be about to arrive.
func (s *Session) Await(ctx context.Context, ready func() bool) error {
	began := driver.Now()
	isReady := false
	err := s.waitUntil(ctx, func() bool {
		isReady = ready()
		if isReady {
			return true
		}
		return s.IsSilent() && driver.Now().Sub(began) >= s.tick()
	})
	if err == nil && !isReady {
		return fmt.Errorf("%w: %w", driver.ErrUnavailable, pgerr.ErrTimeout)
	}
	return err
}

// ending says how a session's connection is closed.
type ending uint8

const (
	endAbruptly   ending = iota // it is closed, and the server may not notice
	endCleanly                  // the server is told first, which only the sender of an idle session may do
	endedByServer               // the backend has ended
)

// Stop ends the session without notifying the server.
func (s *Session) Stop(cause error) { s.stopAs(endAbruptly, cause) }

// Close ends the session with [ErrClosed]. It notifies the server if the session is idle.
func (s *Session) Close() {
	noWait, cancel := context.WithCancel(context.Background())
	cancel()
	if s.Enter(noWait) != nil {
		s.Stop(ErrClosed)
		return
	}
	defer s.Leave()
	s.stopAs(endCleanly, ErrClosed)
}

// stopAs ends the session. Later calls do nothing.
func (s *Session) stopAs(how ending, cause error) {
	s.Mu.Lock()
	if !s.cause.CompareAndSwap(nil, &cause) {
		s.Mu.Unlock()
		return
	}
	s.changed.Notify()
	beforeClose, afterClose := s.owner.OnEnd(how == endedByServer)
	s.Mu.Unlock()
	close(s.done)
	beforeClose()
	if how == endCleanly { // any earlier, readLoop would record the server's close as the cause
		s.sendTerminate()
	}
	_ = s.conn.Close()
	s.client.remove(s)
	afterClose()
}
