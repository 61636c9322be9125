package postgres

import (
	"context"
	"errors"
	"os"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/interlock-go/lock/driver"
)

// exchange is a statement, or several that the server carries out as one, with the memory for
// that. It belongs to its caller until it leaves the pipeline. If the caller gives up earlier, it
// belongs to the goroutine that reads the rest of the answer.
type exchange struct {
	request []byte   // the messages that flush sends
	invalid error    // why one could not be encoded
	parsed  []string // names of statements that the server prepares first
	guarded bool     // it checks the session's mark, and has no rows if that is wrong
	probe   bool     // it has no statement: see probeIfOverdue
	params  [][]byte // of the next statement; the first is the mark
	text    []byte   // of the parameters
	bind    pgproto3.Bind

	claims []*claimState // the locks that it takes or frees, in the order of the rows

	size  int // how much of maxPipelined it uses
	sent  driver.Instant
	ticks int      // under session.mu: ticks of keepAliveLoop as the first in the pipeline, less those that it may take
	rows  []string // the first value of each; "" for NULL
	err   error    // from the server
}

func (x *exchange) encode(message func(dst []byte) ([]byte, error)) {
	if x.invalid == nil {
		x.request, x.invalid = message(x.request)
	}
}

func (s *session) newExchange() *exchange { return &exchange{params: [][]byte{[]byte(s.mark)}} }

// rows carries out a statement that changes nothing, and returns the first value of each
// row.
func (s *session) rows(ctx context.Context, st *statement, params ...string) ([]string, error) {
	write := func() bool {
		s.write(st, params...)
		return true
	}
	size := 0
	for _, p := range params {
		size += len(p)
	}
	var values []string
	var refused error
	if err := s.submit(ctx, size, write, func(_ *session, x *exchange) { values, refused = slices.Clone(x.rows), x.err }); err != nil {
		return nil, err // onResult may still write to values
	}
	return values, classifyError(refused)
}

// value is rows for a statement with one row.
func (s *session) value(ctx context.Context, st *statement, params ...string) (string, error) {
	all, err := s.rows(ctx, st, params...)
	if err != nil || len(all) == 0 {
		return "", err
	}
	return all[0], nil
}

// write adds a statement to the sender's exchange.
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
	if strings.HasSuffix(st.sql, sessionGuard) {
		x.guarded = true
	} else {
		x.bind.Parameters = x.params[1:]
	}
	x.encode(x.bind.Encode)
	x.encode(new(pgproto3.Execute).Encode)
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
	parse := pgproto3.Parse{Name: st.name, Query: sql}
	s.out.encode(parse.Encode)
	s.out.parsed = append(s.out.parsed, st.name)
}

// receive reads the answer to x, the first exchange of the pipeline. When ctx ends, or the
// server is silent for too long, it returns os.ErrDeadlineExceeded, and can be called
// again.
func (s *session) receive(ctx context.Context, x *exchange) error {
	for {
		m, err := s.front.Receive()
		if errors.Is(err, os.ErrDeadlineExceeded) && ctx.Err() == nil && !s.isSilent() {
			s.probeIfOverdue(x)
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
			x.parsed = nil // after an error some may not have been
			return nil
		}
	}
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

// checkGuard returns an error if x has reached another client's session, or a read-only server.
func (s *session) checkGuard(x *exchange) error {
	refused := x.err == nil && x.guarded && len(x.rows) == 0
	if !refused && !isCode(x.err, "26000") { // another client's session does not know our statements
		return nil
	}
	s.st.poolerVerified.Store(false)      // the pooler's mode has changed
	if refused && s.conn.writable != "" { // more likely; the next session checks the pooler
		return errReadOnly
	}
	return errPooler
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
		if m, ok := m.(*pgproto3.ErrorResponse); ok {
			err = pgconn.ErrorResponseToPgError(m)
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
