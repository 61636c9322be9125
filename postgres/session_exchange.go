package postgres

import (
	"context"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/interlock-go/lock/driver"
)

// exchange is one round trip: statements that the server runs in one transaction, and their reply. Its
// buffers are reused. It belongs to the sender, and to readLoop while it is in the pipeline.
type exchange struct {
	request   []byte       // the encoded messages
	written   []*statement // the statements in request
	encodeErr error        // why a message could not be encoded
	parsed    []string     // names of statements that the server prepares first
	guarded   bool         // it checks the session's mark, and returns no rows on a mismatch
	probe     bool         // it has no statement: see probeIfUnanswered
	params    [][]byte     // of the next statement; the first is the mark
	text      []byte       // the buffer that params point into
	bind      pgproto3.Bind

	claims  []*claimState // the locks that it takes or frees, in the order of the rows
	onReply replyHandler  // may be nil

	size  int // how much of maxPipelined it uses
	sent  driver.Instant
	ticks int // under session.mu: keepAliveLoop's ticks at the head of the pipeline, minus the ticks for which it may block

	reply
}

// replyHandler is called by readLoop, so it must not wait for the session.
type replyHandler func(*session, *exchange)

// seal ends the request with a Sync and returns it. x is then ready for the reply.
func (x *exchange) seal() ([]byte, error) {
	x.reset(x.written)
	if !x.isSimple() {
		x.encode(new(pgproto3.Sync).Encode)
	}
	x.sent = driver.Now()
	request := x.request
	x.request = x.request[:0]
	x.written = x.written[:0]
	return request, x.encodeErr
}

func (x *exchange) encode(message func(dst []byte) ([]byte, error)) {
	if x.encodeErr == nil {
		x.request, x.encodeErr = message(x.request)
	}
}

func (s *session) newExchange() *exchange { return &exchange{params: [][]byte{[]byte(s.mark)}} }

// rows runs a read-only statement, and returns the first column of each row.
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
	var serverErr error
	onReply := func(_ *session, x *exchange) {
		values = slices.Clone(x.rows)
		serverErr = x.err
	}
	if err := s.submit(ctx, size, write, onReply); err != nil {
		return nil, err // onReply may still write to values
	}
	return values, classifyError(serverErr)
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

// add adds a parameter for the next bind. text must be x.text with the parameter appended.
func (x *exchange) add(text []byte) {
	x.params = append(x.params, text[len(x.text):])
	x.text = text
}

// bind writes a statement with the added parameters. A guarded statement also gets the session's mark
// as its first parameter.
func (s *session) bind(st *statement) {
	x := s.out
	s.prepare(st)
	x.bind.PreparedStatement = st.name
	x.bind.Parameters = x.params
	if st.isGuarded() {
		x.guarded = true
	} else {
		x.bind.Parameters = x.params[1:]
	}
	x.encode(x.bind.Encode)
	x.encode(new(pgproto3.Execute).Encode)
	x.written = append(x.written, st)
	x.params = x.params[:1]
	x.text = x.text[:0]
}

// prepare writes a Parse message, unless the session or this exchange has already prepared st.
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
