package pgsession

import (
	"errors"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/interlock-go/lock/postgres/internal/pgerr"
)

func TestReceive_ReplyInOpenTransaction_ConfirmsNothing(t *testing.T) {
	s := offlineSession(t)
	s.send(0, 0, func(*Reply) { t.Error("the uncommitted reply was used") })
	if err := s.receive(&pgproto3.ReadyForQuery{TxStatus: 'T'}); !errors.Is(err, errOpenTransaction) {
		t.Errorf("got %v, want %v", err, errOpenTransaction)
	}
}

// A pooler that has lost its server may answer with an error of its own.
func TestFinish_Error_ConfirmsOnlyALockTimeout(t *testing.T) {
	for code, want := range map[string]bool{pgerr.LockNotAvailable: true, "08P01": false} {
		s := offlineSession(t)
		x := &exchange{guarded: true, sent: s.confirmed.Add(time.Second)}
		x.Err = &pgconn.PgError{Code: code}
		s.pipeline = []*exchange{x}
		must(t, s.finish(x))
		if got := s.confirmed == x.sent; got != want {
			t.Errorf("SQLSTATE %s confirms the session: got %v, want %v", code, got, want)
		}
	}
}

func TestCheckGuard_OnlyLastStatementIsMisrouted_Fails(t *testing.T) {
	x := new(exchange)
	x.reset([]*Statement{Guarded("first", "SELECT true"), SetTimeout})
	x.addRow([][]byte{[]byte("t")})
	x.completeStatement()
	x.completeStatement()
	if err := offlineSession(t).checkGuard(x); !errors.Is(err, errPooler) {
		t.Errorf("got %v, want %v", err, errPooler)
	}
}
