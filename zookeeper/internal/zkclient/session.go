package zkclient

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-zookeeper/zk"

	"github.com/interlock-go/lock/driver"
)

// Session is a session at the servers. It has one connection at a time. It changes
// to the next server when the connection breaks, or when an answer is late and another
// server resumes the session.
type Session struct {
	client          *Client
	requested       time.Duration // the requested session timeout
	minReplyTimeout time.Duration // see replyTimeout
	ctx             context.Context
	cancel          context.CancelFunc
	wanted          chan struct{} // buffered: somebody needs a connection
	done            chan struct{} // closed when cause is set
	closed          atomic.Bool   // the servers have confirmed the end of the session

	// xid numbers the requests of all connections. A server matches a committed write to its
	// request by session and number, also if the write came over an earlier connection.
	xid atomic.Int32

	mu         sync.Mutex
	trust      trust
	changed    chan struct{} // closed, and replaced, when anything below changes
	timeout    time.Duration // of the session: as requested, then as the servers set it
	id         int64         // 0 before there is a session
	password   string
	creator    Endpoint       // the server that created the session
	createdAt  driver.Instant // when the session was requested
	conn       *serverConn    // nil without a connection
	round      int            // number of the current or next round of attempts, one at each server
	backingOff bool           // between two rounds
	failed     int            // the last round in which no server answered
	lastErr    error          // of the last attempt
	cause      error          // why the session ended
}

// newSession starts to create a session.
func (c *Client) newSession(timeout, minReplyTimeout time.Duration) *Session {
	s := &Session{
		client: c, requested: timeout, timeout: timeout, minReplyTimeout: minReplyTimeout, round: 1,
		wanted: make(chan struct{}, 1), done: make(chan struct{}), changed: make(chan struct{}),
	}
	s.ctx, s.cancel = context.WithCancel(c.ctx)
	c.tasks.Go(s.reconnectLoop)
	return s
}

// ID returns the session's ID, which is the EphemeralOwner of its nodes.
func (s *Session) ID() int64 { return s.id }

// Password returns the secret with which another connection can resume the session.
func (s *Session) Password() string { return s.password }

// Timeout returns the session timeout that the servers have set.
func (s *Session) Timeout() time.Duration { return s.timeout }

// Context returns a context that ends with the session.
func (s *Session) Context() context.Context { return s.ctx }

// Done returns a channel that is closed once Err is not nil.
func (s *Session) Done() <-chan struct{} { return s.done }

// Err returns why the session has ended, or nil if it has not.
func (s *Session) Err() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.cause
}

// Expired reports whether the servers have ended the session, and its nodes with it. A session
// that was given up, or whose timeout they have shortened, counts as expired too.
func (s *Session) Expired() bool {
	why := s.Err()
	return errors.Is(why, zk.ErrSessionExpired) || errors.Is(why, errSessionShortened) || errors.Is(why, errGivenUp)
}

// set changes fields that mu guards, and wakes those that wait for a change.
func (s *Session) set(change func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change()
	close(s.changed)
	s.changed = make(chan struct{})
}

// isNew reports whether the session has yet to begin, or did so lately. An older one that
// nobody used would have to be proven first.
func (s *Session) isNew() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.cause == nil && (s.id == 0 || driver.Now().Sub(s.createdAt) < MaxIdleAge(s.timeout))
}

// waitPolicy says how awaitConn waits.
type waitPolicy int

const (
	// failFast is the policy of AwaitConnected, and of all requests.
	failFast waitPolicy = iota
	// keepWaiting does not give up, does not shorten the pauses between rounds, and takes a stalled
	// connection too.
	keepWaiting
)

// AwaitConnected waits for a connection that is not stalled, and returns when that began. It fails
// when all servers have been tried in vain since the call began, or after RequestTimeout.
func (s *Session) AwaitConnected(ctx context.Context) (driver.Instant, error) {
	sc, err := s.awaitConn(ctx, failFast)
	if err != nil {
		return driver.Instant{}, err
	}
	return sc.since, nil
}

func (s *Session) awaitConn(ctx context.Context, policy waitPolicy) (*serverConn, error) {
	until := 0
	var cancel context.CancelFunc
	for {
		s.mu.Lock()
		sc := s.conn
		cause := s.cause
		err := s.lastErr
		changed := s.changed
		if until == 0 {
			until = s.round
		}
		failed := s.failed >= until
		backingOff := s.backingOff
		s.mu.Unlock()
		var recovered <-chan struct{}
		switch {
		case cause != nil:
			return nil, cause
		case sc != nil && sc.ctx.Err() == nil: // otherwise it is broken and about to be replaced
			recovered = sc.stalled()
			if recovered == nil || policy == keepWaiting {
				return sc, nil
			}
			err = fmt.Errorf("%v: %w", sc.server, errStalled)
		case failed && policy == failFast:
			return nil, err
		case backingOff && policy == failFast:
			select {
			case s.wanted <- struct{}{}:
			default:
			}
		}
		if cancel == nil && policy == failFast { // only now, since most calls do not wait
			ctx, cancel = context.WithTimeout(ctx, RequestTimeout) //nolint:fatcontext // at most once
			defer cancel()
		}
		select {
		case <-changed:
		case <-recovered:
		case <-ctx.Done():
			if err == nil {
				return nil, ctx.Err()
			}
			return nil, fmt.Errorf("%w: %w", ctx.Err(), err)
		}
	}
}

// currentConn returns the connection, or nil, and a channel that is closed when that changes.
func (s *Session) currentConn() (*serverConn, <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.conn, s.changed
}

// ConnectedAt returns when the current connection began, or zero if there is none. The channel is
// closed when that may have changed.
func (s *Session) ConnectedAt() (driver.Instant, <-chan struct{}) {
	sc, changed := s.currentConn()
	if sc == nil {
		return driver.Instant{}, changed
	}
	return sc.since, changed
}
