package postgres

import (
	"context"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/interlock-go/lock/driver"
)

// exchange is a statement, or several that the server carries out as one, with the memory for
// that. It belongs to the sender, and to readLoop while it is in the pipeline.
type exchange struct {
	request []byte       // the encoded messages
	written []*statement // the statements in request
	invalid error        // why one could not be encoded
	parsed  []string     // names of statements that the server prepares first
	guarded bool         // it checks the session's mark, and has no rows if that is wrong
	probe   bool         // it has no statement: see probeIfUnanswered
	params  [][]byte     // of the next statement; the first is the mark
	text    []byte       // of the parameters
	bind    pgproto3.Bind

	claims  []*claimState // the locks that it takes or frees, in the order of the rows
	onReply replyHandler  // may be nil

	size  int // how much of maxPipelined it uses
	sent  driver.Instant
	ticks int // under session.mu: ticks of keepAliveLoop as the first in the pipeline, less those that it may take

	reply
}

// replyHandler is called by readLoop, so it must not wait for the session.
type replyHandler func(*session, *exchange)

// seal ends the request with a Sync and returns it. x is then ready for the reply.
func (x *exchange) seal() ([]byte, error) {
	x.expect(x.written)
	if !x.isSimple() {
		x.encode(new(pgproto3.Sync).Encode)
	}
	x.sent = driver.Now()
	request := x.request
	x.request, x.written = x.request[:0], x.written[:0]
	return request, x.invalid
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
	if st.isSimple() {
		size = maxPipelined // or Pgpool-II would answer it before earlier statements
	}
	for _, p := range params {
		size += len(p)
	}
	var values []string
	var refused error
	if err := s.submit(ctx, size, write, func(_ *session, x *exchange) { values, refused = slices.Clone(x.rows), x.err }); err != nil {
		return nil, err // onReply may still write to values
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
	if st.isSimple() {
		s.out.encode((&pgproto3.Query{String: st.sql}).Encode)
		s.out.written = append(s.out.written, st)
		return
	}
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
	if st.isGuarded() {
		x.guarded = true
	} else {
		x.bind.Parameters = x.params[1:]
	}
	x.encode(x.bind.Encode)
	x.encode(new(pgproto3.Execute).Encode)
	x.written = append(x.written, st)
	x.params, x.text = x.params[:1], x.text[:0]
}

// prepare has the server know a statement.
func (s *session) prepare(st *statement) {
	if s.prepared[st.name] || slices.Contains(s.out.parsed, st.name) {
		return
	}
	sql := st.sql
	if st.isGuarded() {
		sql += s.writable
	}
	if s.caps.verifyLSN {
		sql = strings.Replace(sql, emitLSN, emitVerifiedLSN, 1)
	}
	parse := pgproto3.Parse{Name: st.name, Query: sql}
	s.out.encode(parse.Encode)
	s.out.parsed = append(s.out.parsed, st.name)
}
