package mysql

import (
	"context"
	"database/sql"
	"errors"
	"strings"
	"sync"
	"time"

	client "github.com/go-sql-driver/mysql"

	"github.com/interlock-go/lock/driver"
)

// session is a connection with its locks. It carries out one statement at a time, and
// always waits for the answer: giving up a statement would close the connection, and end
// all its locks.
type session struct {
	began   driver.Instant
	timeout time.Duration // the silence after which the server ends it
	mark    string        // the name of a lock that shows others whether the server still has the session

	ctx  context.Context // ends with the session; its cause says why
	stop context.CancelCauseFunc
	turn chan struct{} // a semaphore for the use of conn
	conn *conn

	unreserve chan struct{} // gets a value when a reservation is no longer needed

	mu    sync.Mutex
	asked driver.Instant     // when the last statement was sent
	busy  bool               // the last statement has no answer yet
	locks map[string]*holder // locks that the session may have at the server
	stray []string           // locks that it may still get for claims that have gone elsewhere
	calls int                // how many calls of do are under way
	left  bool               // it gets no new locks, and ends after the last one

	used    driver.Instant     // when it was last chosen for a Take
	dialing bool               // it has not reached the server yet
	waiters map[string]*waiter // by the lock's name

	ending sync.Once
}

// holder is the claim that has, or may have, a lock. GET_LOCK grants a connection the
// same lock twice, so the session itself must keep a second claim out.
type holder struct {
	id, owner string
	lost      func(error)
	granted   bool
	freed     chan struct{} // closed when the claim no longer has the lock
}

const (
	patience = 5 * time.Second        // the longest wait for an answer on a connection without locks
	late     = 2 * time.Second        // a session without an answer for this long gets no new locks
	lookEach = 100 * time.Millisecond // the average interval at which a waiter asks
)

func newSession(store *Store, timeout time.Duration) *session {
	now := driver.Now()
	s := &session{
		began: now, timeout: timeout, mark: newMark(), turn: make(chan struct{}, 1), unreserve: make(chan struct{}, 1),
		asked: now, used: now, busy: true, dialing: true, locks: make(map[string]*holder), waiters: make(map[string]*waiter),
	}
	s.ctx, s.stop = context.WithCancelCause(context.Background())
	s.turn <- struct{}{}
	go s.run(store)
	return s
}

// run connects, and then watches the connection until it ends. It begins with the turn.
func (s *session) run(store *Store) {
	err := s.connect(store)
	if err != nil {
		s.end(err)
	}
	<-s.turn
	if err != nil {
		return
	}
	ctx, cancel := context.WithCancel(store.life)
	defer cancel()
	go s.keepAliveLoop(ctx)
	go s.verifyLoop(ctx, store)
	<-s.conn.link.over
	s.end(errEnded)
}

func (s *session) connect(store *Store) (err error) {
	s.conn, err = store.getConn(s.ctx, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.asked, s.dialing = driver.Now(), false
	})
	if err != nil {
		return err
	}
	if err := s.conn.checkLocks(s.ctx, s.mark, s.timeout); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.busy = false
	return nil
}

// request is a claim's request to a session.
type request struct {
	claim *driver.Claim // only Store.Do may write to it
	op    driver.Op
	name  string // of the lock at the server
	queue bool   // the claim will wait
	holder
	dead *session // an ended session that had the claim's lock: the request asks whether the server still has that session
}

// do sends the requests, and returns an answer to each. If ctx ends first the answers are
// Unknown, and the statement continues.
func (s *session) do(ctx context.Context, requests []request) []driver.Answer {
	s.use(1)
	answers := make(chan []driver.Answer, 1)
	select {
	case s.turn <- struct{}{}:
		expressions := make([]string, len(requests)) // before the turn ends, so that the next caller sees these requests
		for i, r := range requests {
			expressions[i] = s.expression(r)
		}
		go func() {
			defer s.use(-1)
			defer func() { <-s.turn }()
			answers <- s.exchange(requests, expressions)
		}()
	case <-s.ctx.Done():
		s.use(-1)
		return without(context.Cause(s.ctx), requests)
	case <-ctx.Done():
		s.use(-1)
	}
	select {
	case a := <-answers:
		return a
	case <-ctx.Done():
		return without(failure(context.Cause(ctx)), requests)
	}
}

// without returns the answers for requests that were not answered because of why.
func without(why error, requests []request) []driver.Answer {
	answers := make([]driver.Answer, len(requests))
	for i := range answers {
		answers[i].Err = why
	}
	return answers
}

// exchange sends the requests as one statement.
func (s *session) exchange(requests []request, expressions []string) []driver.Answer {
	defer s.freeStray()
	values, sent, err := s.query(expressions...)
	if err != nil { // the server may still have carried out some of them
		return without(err, requests)
	}
	answers := make([]driver.Answer, len(requests))
	for i, r := range requests {
		answers[i] = s.answer(r, values[i], sent)
	}
	return answers
}

// expression returns the SQL expression for a request. It checks only now whether the
// claim has the lock: since the request came, another claim may have got it over the same
// connection.
func (s *session) expression(r request) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	h := s.locks[r.name]
	switch {
	case r.dead != nil:
		return "IS_USED_LOCK('" + r.dead.mark + "')"
	case r.op == driver.Take && h == nil:
		r.freed = make(chan struct{})
		s.locks[r.name] = &r.holder
	case h == nil || h.id != r.id:
		return "0"
	}
	switch r.op {
	case driver.Take:
		if r.queue {
			return s.waiterExpression(r)
		}
		return getLock(r.name)
	case driver.Renew:
		return "IS_USED_LOCK('" + r.name + "') = CONNECTION_ID()"
	default:
		return "RELEASE_LOCK('" + r.name + "')"
	}
}

// answer returns the answer that the value of a request's expression stands for.
func (s *session) answer(r request, value int64, sent driver.Instant) driver.Answer {
	if r.dead != nil {
		if value == 0 {
			return driver.Answer{State: driver.Gone, Err: errEnded}
		}
		s.kill(r.dead)
		return driver.Answer{Err: errDying}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	h := s.locks[r.name]
	ours := h != nil && h.id == r.id
	switch {
	case h == nil && r.op == driver.Take: // see giveUp; nobody waits for this answer
		return driver.Answer{}
	case value == 1 && r.op != driver.Free:
		if s.ctx.Err() != nil { // the session has ended, and did not report a loss for this claim
			return driver.Answer{Err: context.Cause(s.ctx)}
		}
		h.granted = true
		s.stopWaiting(r)
		return driver.Answer{State: driver.Granted, From: sent, Left: s.timeout}
	case ours:
		delete(s.locks, r.name)
		close(h.freed)
	}
	again := pollPause()
	switch {
	case r.op == driver.Take && ours && r.queue:
		return s.waiterAnswer(r, value)
	case r.op == driver.Take && ours:
		return driver.Answer{State: driver.Held, Again: again}
	case r.op == driver.Take:
		return driver.Answer{State: driver.Held, Again: again, Holder: h.owner}
	case value == 1:
		return driver.Answer{State: driver.Gone}
	default:
		return driver.Answer{State: driver.Gone, Err: driver.ErrTaken}
	}
}

// kill makes the server end a connection that we have lost.
func (s *session) kill(dead *session) {
	ctx, cancel := context.WithTimeout(s.ctx, s.timeout) // not less: a statement that is cut off ends the session
	defer cancel()
	_, _ = s.conn.ExecContext(ctx, "KILL IS_USED_LOCK('"+dead.mark+"')") // fails if the connection has ended meanwhile
}

// query returns the values of expressions, with 0 for NULL, and the time at which it asked.
func (s *session) query(expressions ...string) ([]int64, driver.Instant, error) {
	sent := driver.Now()
	if s.ctx.Err() != nil {
		return nil, sent, context.Cause(s.ctx)
	}
	ctx, cancel := context.WithTimeout(s.ctx, s.begin(sent))
	defer cancel()
	var readOnly string
	values, into := make([]sql.NullInt64, len(expressions)), []any{&readOnly}
	for i := range values {
		into = append(into, &values[i])
	}
	err := s.conn.QueryRowContext(ctx, "SELECT CONCAT(@@read_only), "+strings.Join(expressions, ", ")).Scan(into...)
	if err == nil && !off(readOnly) {
		err = errReadOnly
	}
	if refusal := (*client.MySQLError)(nil); err != nil && !errors.As(err, &refusal) {
		s.end(failure(err))
		return nil, sent, context.Cause(s.ctx)
	}
	s.mu.Lock()
	s.busy = false
	s.mu.Unlock()
	numbers := make([]int64, len(values))
	for i, v := range values {
		numbers[i] = v.Int64
	}
	return numbers, sent, failure(err)
}

// begin records the start of a statement, and returns how long to wait for the answer. If
// the session has locks, that is as long as these may be trusted.
func (s *session) begin(now driver.Instant) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.asked, s.busy = now, true
	for _, h := range s.locks {
		if h.granted {
			return s.timeout
		}
	}
	return min(s.timeout, patience)
}

// has reports whether the claim may have the lock on this session.
func (s *session) has(name, id string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	h := s.locks[name]
	return h != nil && h.id == id
}

// giveUp lets a claim go to another session if its Take has had no answer for long. It
// reports whether it did.
func (s *session) giveUp(name string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	h := s.locks[name]
	// Without locks the session ends after patience, and then the claim has the server end it:
	// see Store.route.
	if h == nil || h.granted || !s.busy || s.ctx.Err() != nil || driver.Now().Sub(s.asked) < patience+time.Second {
		return false
	}
	delete(s.locks, name)
	close(h.freed)
	s.stray = append(s.stray, name)
	return true
}

// freeStray frees the locks that the last statement may have got for claims that have gone
// elsewhere.
func (s *session) freeStray() {
	s.mu.Lock()
	names := s.stray
	s.stray = nil
	s.mu.Unlock()
	for _, name := range names {
		if s.freed(name) != nil { // a claim has it again
			continue
		}
		if _, _, err := s.query("RELEASE_LOCK('" + name + "')"); err != nil {
			s.end(err) // or the next claim on this session would find it taken by itself
			return
		}
	}
}

// freed returns a channel that is closed when the lock's holder on this session loses or
// releases it, or nil if there is no holder.
func (s *session) freed(name string) <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	if h := s.locks[name]; h != nil {
		return h.freed
	}
	return nil
}

// fresh reports whether the session may take new locks. It may not if it does not answer,
// or if it was idle for so long that the server may end it soon.
func (s *session) fresh() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	most := min(s.timeout/2, maxIdle)
	if s.busy {
		most = min(most, late)
	}
	s.used = driver.Now() // keepAliveLoop must not end it before the caller's request
	return s.ctx.Err() == nil && !s.left && (s.dialing || s.used.Sub(s.asked) < most)
}

// leave ends the session as soon as it has no locks and no calls. If that never comes, it
// expires at the server.
func (s *session) leave() {
	s.mu.Lock()
	s.left = true
	s.mu.Unlock()
	s.use(0)
}

// use counts a call that begins or ends. See leave.
func (s *session) use(n int) {
	s.mu.Lock()
	s.calls += n
	over := s.left && s.calls == 0 && len(s.locks) == 0
	s.mu.Unlock()
	if over {
		s.end(errEnded)
	}
}

// end reports the locks as lost, and closes the connection.
func (s *session) end(why error) {
	s.ending.Do(func() {
		s.stop(why)
		s.mu.Lock()
		var lost []func(error)
		for _, h := range s.locks {
			if h.granted {
				lost = append(lost, h.lost)
			}
		}
		s.mu.Unlock()
		for _, tell := range lost {
			tell(driver.ErrSessionEnded)
		}
		go func() {
			s.turn <- struct{}{} // for good
			if s.conn != nil {
				s.conn.close()
			}
		}()
	})
}
