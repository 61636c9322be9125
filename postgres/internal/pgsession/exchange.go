package pgsession

import (
	"context"
	"net"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/postgres/internal/pgerr"
)

// exchange is one round trip: statements that the server runs in one transaction, and their reply. Its
// buffers are reused. It belongs to the sender, and to readLoop while it is in the pipeline.
type exchange struct {
	request   []byte       // the encoded messages
	written   []*Statement // the statements in request
	encodeErr error        // why a message could not be encoded
	parsed    []string     // names of statements that the server prepares first
	guarded   bool         // it checks the session's mark, and returns no rows on a mismatch
	probe     bool         // it has no statement: see probeIfUnanswered
	params    [][]byte     // of the next statement; the first is the mark
	text      []byte       // the buffer that params point into
	bind      pgproto3.Bind

	onReply func(*Reply) // may be nil

	size  int // how much of maxPipelined it uses
	sent  driver.Instant
	ticks int // under Session.Mu: keepAliveLoop's ticks at the head of the pipeline, minus the ticks for which it may block

	Reply
}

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

func (s *Session) newExchange() *exchange { return &exchange{params: [][]byte{[]byte(s.mark)}} }

// Rows runs a read-only statement, and returns the first column of each row.
func (s *Session) Rows(ctx context.Context, st *Statement, params ...any) ([]string, error) {
	size := 0
	if st.isSimple() {
		size = maxPipelined // or Pgpool-II would answer it before earlier statements
	}
	for _, p := range params {
		size += len(appendParam(nil, p))
	}
	var values []string
	var serverErr error
	err := s.roundTrip(ctx, size, func() func(*Reply) {
		s.Write(st, params...)
		return func(r *Reply) {
			values = slices.Clone(r.Rows)
			serverErr = r.Err
		}
	})
	if err != nil {
		return nil, err // the handler may still write to values
	}
	return values, pgerr.Classify(serverErr)
}

// Query implements [pgserver.Querier].
func (s *Session) Query(ctx context.Context, sql string) (all [][]string, _ error) {
	rows, err := s.Rows(ctx, &Statement{sql: sql})
	for _, row := range rows {
		all = append(all, strings.Split(row, columnSeparator))
	}
	return all, err
}

// LocalAddr implements [pgserver.Querier].
func (s *Session) LocalAddr() net.Addr { return s.conn.LocalAddr() }

// Write adds a statement to the sender's exchange. A parameter is a string, a bool, an int64, a
// []int64, or a time.Duration, which becomes milliseconds.
func (s *Session) Write(st *Statement, params ...any) {
	x := s.out
	if st.isSimple() {
		x.encode((&pgproto3.Query{String: st.sql}).Encode)
		x.written = append(x.written, st)
		return
	}
	for _, p := range params {
		start := len(x.text)
		x.text = appendParam(x.text, p)
		x.params = append(x.params, x.text[start:])
	}
	s.bind(st)
}

// bind writes a statement with the parameters in its exchange. A guarded statement also gets the session's mark
// as its first parameter.
func (s *Session) bind(st *Statement) {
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
func (s *Session) prepare(st *Statement) {
	if s.prepared[st.name] || slices.Contains(s.out.parsed, st.name) {
		return
	}
	sql := st.sql
	if st.isGuarded() {
		sql += s.writable
	}
	parse := pgproto3.Parse{Name: st.name, Query: sql}
	s.out.encode(parse.Encode)
	s.out.parsed = append(s.out.parsed, st.name)
}
