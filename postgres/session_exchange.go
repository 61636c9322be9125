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
// one. It has the memory for that, and belongs to whoever has the session's turn. If the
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
	skip    int      // how many answers to such Syncs are still to come
}

// run lets the server carry out what was written. The caller must have the turn, which ends
// with run. When the server has answered, run calls onResult. If ctx ends first, run returns
// errUnanswered, and the rest happens later: a statement cannot be cancelled safely, and
// closing the connection would free all its locks. If the session ends, onResult is not called.
func (s *session) run(ctx context.Context, onResult func(*session, error)) error {
	err := s.send()
	if err == nil {
		err = s.receive(ctx)
		if errors.Is(err, os.ErrDeadlineExceeded) {
			go func() { _ = s.complete(s.receiveBlocking(), onResult) }()
			return errUnanswered
		}
	}
	return s.complete(err, onResult)
}

// complete handles the answer to a statement, and ends the turn.
func (s *session) complete(err error, onResult func(*session, error)) error {
	defer s.leave()
	if err = s.finish(err); err == nil {
		onResult(s, classifyError(s.x.err))
	}
	return err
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
	if err := s.enter(ctx); err != nil {
		return nil, err
	}
	s.mu.Lock()
	s.alone = s.lockCount == 0
	s.mu.Unlock()
	s.write(st, params...)
	var values []string
	var refused error
	if err := s.run(ctx, func(s *session, err error) { values, refused = slices.Clone(s.x.rows), err }); err != nil {
		return nil, err // onResult may still write to values
	}
	return values, refused
}

// value is rows for a statement with one row.
func (s *session) value(ctx context.Context, st *statement, params ...string) (string, error) {
	all, err := s.rows(ctx, st, params...)
	if err != nil || len(all) == 0 {
		return "", err
	}
	return all[0], nil
}

// enter waits for the session's turn, which leave ends.
func (s *session) enter(ctx context.Context) error {
	var cause error
	select {
	case s.turn <- struct{}{}:
	default:
		look := time.NewTicker(s.tick())
		defer look.Stop()
		for entered := false; !entered && cause == nil; {
			select {
			case s.turn <- struct{}{}:
				entered = true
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
	}
	if cause == nil {
		if cause = s.err(); cause == nil {
			return nil
		}
		s.leave()
	}
	return fmt.Errorf("%w: %w", driver.ErrUnavailable, cause)
}

func (s *session) leave() { <-s.turn }

// write writes a statement, which run sends. It needs the turn.
func (s *session) write(st *statement, params ...string) {
	for _, p := range params {
		s.x.add(append(s.x.text, p...))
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
	x := &s.x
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
	if s.prepared[st.name] || slices.Contains(s.x.parsed, st.name) {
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
	s.x.parsed = append(s.x.parsed, st.name)
}

func (s *session) send() error {
	s.mu.Lock()
	s.busy, s.ticks, s.allowedTicks = true, -s.allowedTicks, 0
	s.mu.Unlock()
	s.conn.begin(false)
	s.front.SendSync(&pgproto3.Sync{})
	s.x.rows, s.x.err, s.x.sent = s.x.rows[:0], nil, driver.Now()
	return s.front.Flush()
}

// receive reads until the server is ready for the next statement. When ctx ends, or the
// server is silent for too long, it returns os.ErrDeadlineExceeded, and can be called
// again.
func (s *session) receive(ctx context.Context) error {
	x := &s.x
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
			if x.skip > 0 {
				x.skip--
				continue
			}
			if x.probed {
				x.probed, x.skip = false, 1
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
	if alone || s.x.probed || isRecent(s.x.sent, maxTick) {
		return nil
	}
	s.x.probed = true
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
	x := &s.x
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
			s.x.skip = max(s.x.skip-1, 0)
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
