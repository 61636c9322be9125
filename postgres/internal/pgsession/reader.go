package pgsession

import (
	"slices"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/interlock-go/lock/postgres/internal/pgerr"
)

// A session takes its connection over from pgconn after the login, and uses pgx only to encode and
// decode messages. pgconn closes a connection whose statement is interrupted, which would free all
// its locks. It also serves one goroutine at a time, so no statement could be sent while a goroutine
// waits for a reply, or for the server's message that it has closed an idle session.

// readLoop is the only reader of the connection. At the first error it ends the session and returns.
func (s *Session) readLoop(server *pgproto3.Frontend) {
	for {
		m, err := server.Receive()
		if err == nil {
			err = s.receive(m)
		}
		switch {
		case err == nil:
		case pgerr.IsFromServer(err):
			s.stopAs(endedByServer, err)
			return
		default:
			s.Stop(err)
			return
		}
	}
}

// receive adds a message to the reply of the first exchange. An error ends the session.
func (s *Session) receive(m pgproto3.BackendMessage) error {
	x := s.firstExchange()
	if m, ok := m.(*pgproto3.ErrorResponse); ok {
		unsolicited := x == nil
		if unsolicited || isFatal(m) {
			return pgconn.ErrorResponseToPgError(m)
		}
	}
	if x == nil { // such as a notice
		return nil
	}
	switch m := m.(type) {
	case *pgproto3.ParseComplete:
		if len(x.parsed) > 0 {
			s.prepared[x.parsed[0]] = true
			x.parsed = x.parsed[1:]
		}
	case *pgproto3.DataRow:
		x.addRow(m.Values)
	case *pgproto3.CommandComplete:
		x.completeStatement()
	case *pgproto3.ErrorResponse:
		x.Err = pgconn.ErrorResponseToPgError(m)
	case *pgproto3.ReadyForQuery: // only now has the transaction committed
		if m.TxStatus != 'I' {
			return errOpenTransaction
		}
		return s.finish(x)
	}
	return nil
}

func isFatal(m *pgproto3.ErrorResponse) bool {
	return m.Severity == "FATAL" || m.SeverityUnlocalized == "FATAL" || m.SeverityUnlocalized == "PANIC"
}

// firstExchange returns the exchange that the server answers next, or nil.
func (s *Session) firstExchange() *exchange {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	if len(s.pipeline) == 0 {
		return nil
	}
	return s.pipeline[0]
}

// finish passes the first exchange to its handler, and removes it from the pipeline. If the reply
// confirms the session, its TTL counts from the time when the exchange was sent.
func (s *Session) finish(x *exchange) error {
	if err := s.checkGuard(x); err != nil {
		return err
	}
	if x.confirmsSession() {
		s.Mu.Lock()
		s.confirmed = x.sent
		s.Mu.Unlock()
	}
	if x.onReply != nil {
		x.onReply(&x.Reply)
	}
	x.guarded = false
	x.parsed = nil // after an error, the remaining statements were not prepared
	s.Mu.Lock()
	defer s.Mu.Unlock()
	s.pipeline = slices.Delete(s.pipeline, 0, 1)
	s.answered++
	s.changed.Notify()
	return nil
}

// confirmsSession reports whether a reply that has passed checkGuard proves that the session is
// alive. It must answer a guarded statement with success or a lock timeout. Any other error may
// come from a pooler that has lost its server.
func (x *exchange) confirmsSession() bool {
	if !x.guarded {
		return false
	}
	return x.Err == nil || pgerr.HasCode(x.Err, pgerr.LockNotAvailable)
}

// checkGuard returns an error if x has reached another client's session, a standby, or a read-only
// server. There a guarded statement returns no rows, or has not been prepared. Every statement is
// checked, because Pgpool-II may send each to a different server.
func (s *Session) checkGuard(x *exchange) error {
	isRefused := func(st *Statement) bool { return st.isGuarded() && len(x.RowsOf(st)) == 0 }
	refused := x.Err == nil && slices.ContainsFunc(x.asked, isRefused)
	if !refused && !pgerr.HasCode(x.Err, pgerr.InvalidStatementName) {
		return nil
	}
	s.client.poolerVerified.Store(false) // the pooler's mode may have changed, so the next session checks it
	if refused && s.writable != "" {     // a read-only server is the more likely cause
		return ErrReadOnly
	}
	return errPooler
}
