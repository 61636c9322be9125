package postgres

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/interlock-go/lock/driver"
)

// exchange is what is under way: a statement, or several that the server carries out as
// one. It has the memory for that, and belongs to its sender until the end of its turn. If the
// caller leaves early, that is the goroutine that reads the rest of the answer, and the
// caller must no longer use it.
type exchange struct {
	parsed  []string      // names of statements that the server prepares first
	guarded bool          // whether it checks the session's mark
	claims  []*claimState // the locks that it takes or frees, in the order of the rows
	params  [][]byte      // of the next statement; the first is the mark
	text    []byte        // of the parameters
	bind    pgproto3.Bind
	sent    driver.Instant
	rows    []string // the first value of each; "" for NULL
	err     error    // from the server
	probed  bool     // probeIfOverdue has sent a Sync after it

	checksQuota bool          // for a batch of locks: lockQuotaAfter follows them
	undo        []*claimState // for a batch of locks: those that must be unlocked before the turn ends
	size        int           // of its parameters in bytes, roughly
	turn        chan struct{} // a full semaphore, which leave empties to pass the session's turn to it
}

func (s *session) newExchange() *exchange {
	x := &exchange{params: [][]byte{[]byte(s.mark)}, turn: make(chan struct{}, 1)}
	x.turn <- struct{}{}
	return x
}

// run lets the server carry out what was written. The caller must have the turn, which ends
// with run. When the server has answered, run calls onResult. If ctx ends first, run returns
// errUnanswered, and the rest happens later: a statement cannot be cancelled safely, and
// closing the connection would free all its locks. If the session ends, onResult is not called.
func (s *session) run(ctx context.Context, onResult func(*session, error)) error {
	return s.read(ctx, s.send(), onResult)
}

// read is the part of run that follows the sending, whose error is err.
func (s *session) read(ctx context.Context, err error, onResult func(*session, error)) error {
	if err == nil {
		err = s.receive(ctx)
		if errors.Is(err, os.ErrDeadlineExceeded) {
			go func() { _ = s.complete(ctx, s.receiveBlocking(), onResult) }()
			return errUnanswered
		}
	}
	return s.complete(ctx, err, onResult)
}

// complete handles the answer to a statement, and ends the turn. If locks must be freed again
// first, and ctx ends before that is done, it returns errUnanswered.
func (s *session) complete(ctx context.Context, err error, onResult func(*session, error)) error {
	if err = s.finish(err); err == nil {
		onResult(s, classifyError(s.x.err))
	}
	states := s.x.undo
	if s.x.undo = nil; len(states) == 0 {
		s.leave()
		return err
	}
	undoing := make(chan struct{}, 1)
	undoing <- struct{}{}
	go func() {
		s.undo(states)
		s.leave()
		<-undoing
	}()
	if s.await(ctx, undoing) != nil {
		return errUnanswered
	}
	return nil
}

// exec carries out a statement without a time limit. The caller has the turn, and keeps it.
func (s *session) exec() error {
	err := s.send()
	if err == nil {
		err = s.receiveBlocking()
	}
	if err = s.finish(err); err != nil {
		return err
	}
	return classifyError(s.x.err)
}

// rows carries out a statement that changes nothing, and returns the first value of each
// row.
func (s *session) rows(ctx context.Context, st *statement, params ...string) ([]string, error) {
	write := func() bool { return s.writeQuery(st, params...) }
	size := 0
	for _, p := range params {
		size += len(p)
	}
	var values []string
	var refused error
	if err := s.submit(ctx, nil, size, write, func(s *session, err error) { values, refused = slices.Clone(s.x.rows), err }); err != nil {
		return nil, err // onResult may still write to values
	}
	return values, refused
}

// writeQuery writes, for submit, a statement that changes no lock.
func (s *session) writeQuery(st *statement, params ...string) bool {
	s.mu.Lock()
	s.updateAlone()
	s.mu.Unlock()
	s.write(st, params...)
	return true
}

// value is rows for a statement with one row.
func (s *session) value(ctx context.Context, st *statement, params ...string) (string, error) {
	all, err := s.rows(ctx, st, params...)
	if err != nil || len(all) == 0 {
		return "", err
	}
	return all[0], nil
}

// enter waits for the session's turn, which leave ends. No answer is outstanding then.
func (s *session) enter(ctx context.Context) error {
	if err := s.await(ctx, s.pipeline.gate); err != nil {
		return err
	}
	defer func() { <-s.pipeline.gate }()
	return s.takeTurn(ctx)
}

// takeTurn is enter for a caller that has the pipeline's gate.
func (s *session) takeTurn(ctx context.Context) error {
	if err := s.await(ctx, s.turn); err != nil {
		return err
	}
	if cause := s.err(); cause != nil {
		s.leave()
		return fmt.Errorf("%w: %w", driver.ErrUnavailable, cause)
	}
	return nil
}

// await acquires a semaphore, unless ctx or the session ends first, or the server is silent.
func (s *session) await(ctx context.Context, semaphore chan<- struct{}) error {
	select {
	case semaphore <- struct{}{}:
		return nil
	default:
	}
	look := time.NewTicker(s.tick())
	defer look.Stop()
	var cause error
	for cause == nil {
		select {
		case semaphore <- struct{}{}:
			return nil
		case <-s.done:
			cause = s.err()
		case <-ctx.Done():
			cause = ctx.Err()
		case <-look.C:
			if s.isSilent() {
				cause = errTimeout
			}
		}
	}
	return fmt.Errorf("%w: %w", driver.ErrUnavailable, cause)
}

// write writes a statement, which run sends. It needs the turn, or to be called by submit.
func (s *session) write(st *statement, params ...string) {
	for _, p := range params {
		s.out.add(append(s.out.text, p...))
	}
	s.bind(st)
}

// add adds a parameter for bind: the part of text that is new.
func (x *exchange) add(text []byte) {
	x.params = append(x.params, text[len(x.text):])
	x.text = text
}

// bind writes a statement with the added parameters. A statement that takes or frees locks
// also has the session's mark as its first parameter.
func (s *session) bind(st *statement) {
	x := s.out
	s.prepare(st)
	x.bind.PreparedStatement, x.bind.Parameters = st.name, x.params
	if x.guarded = strings.HasSuffix(st.sql, sessionGuard); !x.guarded {
		x.bind.Parameters = x.params[1:]
	}
	s.front.SendBind(&x.bind)
	s.front.SendExecute(&pgproto3.Execute{})
	x.params, x.text = x.params[:1], x.text[:0]
}

// prepare has the server know a statement.
func (s *session) prepare(st *statement) {
	if s.prepared[st.name] || slices.Contains(s.out.parsed, st.name) {
		return
	}
	sql := st.sql
	if strings.HasSuffix(sql, sessionGuard) {
		sql += s.conn.writable
	}
	if s.caps.verifyLSN {
		sql = strings.Replace(sql, emitLSN, emitVerifiedLSN, 1)
	}
	s.front.SendParse(&pgproto3.Parse{Name: st.name, Query: sql})
	s.out.parsed = append(s.out.parsed, st.name)
}

// send sends what the caller with the turn has written.
func (s *session) send() error {
	s.expectAnswer()
	return s.flush()
}

func (s *session) expectAnswer() {
	s.mu.Lock()
	s.busy, s.ticks, s.allowedTicks = true, -s.allowedTicks, 0
	s.mu.Unlock()
	s.conn.begin(false)
}

func (s *session) flush() error {
	s.front.SendSync(&pgproto3.Sync{})
	s.out.rows, s.out.err, s.out.sent = s.out.rows[:0], nil, driver.Now()
	return s.front.Flush()
}

// receive reads until the server is ready for the next statement. When ctx ends, or the
// server is silent for too long, it returns os.ErrDeadlineExceeded, and can be called
// again.
func (s *session) receive(ctx context.Context) error {
	x := s.x
	for {
		m, err := s.front.Receive()
		if errors.Is(err, os.ErrDeadlineExceeded) && ctx.Err() == nil && !s.isSilent() {
			if err := s.probeIfOverdue(); err != nil {
				return err
			}
			continue
		}
		if err != nil {
			return err
		}
		switch m := m.(type) {
		case *pgproto3.ParseComplete:
			if len(x.parsed) > 0 {
				s.prepared[x.parsed[0]] = true
				x.parsed = x.parsed[1:]
			}
		case *pgproto3.DataRow:
			value := ""
			if len(m.Values) > 0 {
				value = internValue(m.Values[0])
			}
			x.rows = append(x.rows, value)
		case *pgproto3.ErrorResponse:
			x.err = pgconn.ErrorResponseToPgError(m)
			if m.Severity == "FATAL" || m.SeverityUnlocalized == "FATAL" || m.SeverityUnlocalized == "PANIC" {
				return x.err // the session ends
			}
		case *pgproto3.ReadyForQuery:
			if s.skip > 0 {
				s.skip--
				continue
			}
			if x.probed {
				x.probed, s.skip = false, 1
			}
			x.parsed = nil // after an error some may not have been
			return nil
		}
	}
}

// probeIfOverdue sends an empty request if a session with locks waits for an answer for too
// long. A firewall that has dropped the connection, and the answer with it, resets it only
// when more data comes; and no ping is sent while a statement is under way.
func (s *session) probeIfOverdue() error {
	s.mu.Lock()
	alone := s.alone
	s.mu.Unlock()
	if alone || isRecent(s.x.sent, maxTick) {
		return nil
	}
	s.pipeline.mu.Lock()
	defer s.pipeline.mu.Unlock()
	if s.out.probed {
		return nil
	}
	s.out.probed = true
	s.front.SendSync(&pgproto3.Sync{})
	return s.front.Flush()
}

// internValue returns a value as a string. It does not allocate for "t" and "f", the usual answers
// for locks.
func internValue(value []byte) string {
	switch string(value) {
	case "t":
		return "t"
	case "f":
		return "f"
	}
	return string(value)
}

// receiveBlocking is receive without a time limit.
func (s *session) receiveBlocking() error {
	for {
		if err := s.receive(context.Background()); !errors.Is(err, os.ErrDeadlineExceeded) {
			return err
		}
	}
}

// finish records that a statement was answered, or ends the session after an error.
func (s *session) finish(err error) error {
	x := s.x
	if err == nil && (x.err == nil && x.guarded && len(x.rows) == 0 || isCode(x.err, "26000")) { // another client's session does not know our statements
		err = errPooler
		s.st.poolerVerified.Store(false)           // the pooler's mode has changed
		if s.conn.writable != "" && x.err == nil { // more likely; the next session checks the pooler
			err = errReadOnly
		}
	}
	s.conn.end()
	s.mu.Lock()
	s.busy = false
	if err == nil && (x.err == nil || isCode(x.err, "55P03")) { // other errors may come from a pooler, whose server has gone
		s.confirmed = x.sent
	}
	s.mu.Unlock()
	if err != nil {
		s.stop(err, isServerError(err))
	}
	return classifyError(err)
}

// onAsyncMessage is called when a message arrives while the session is idle. Either the server ends
// the session, or the message does not matter.
func (s *session) onAsyncMessage() {
	if s.enter(context.Background()) != nil {
		return
	}
	defer s.leave()
	s.conn.begin(true)
	defer s.conn.end()
	for {
		m, err := s.front.Receive()
		switch m := m.(type) {
		case *pgproto3.ErrorResponse:
			err = pgconn.ErrorResponseToPgError(m)
		case *pgproto3.ReadyForQuery:
			s.skip = max(s.skip-1, 0)
		}
		switch {
		case errors.Is(err, os.ErrDeadlineExceeded): // no more messages
			return
		case err != nil:
			s.stop(err, isServerError(err))
			return
		}
	}
}
