package postgres

import (
	"errors"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
)

func TestClassifyOpenError_TranslatedSeverity_NamesTheSetting(t *testing.T) {
	for _, pg := range []*pgconn.PgError{{Severity: "FATAL"}, {Severity: "ВАЖНО", SeverityUnlocalized: "FATAL"}} {
		pg.Code = "55P02"
		if err := classifyOpenError(pg); !strings.Contains(err.Error(), "rejects a connection setting") {
			t.Errorf("severity %s: got %v", pg.Severity, err)
		}
	}
}

func TestReceive_ReplyInOpenTransaction_ConfirmsNothing(t *testing.T) {
	s := offlineSession(t)
	s.send(0, 0, func(*session, *exchange) { t.Error("the uncommitted reply was used") })
	if err := s.receive(&pgproto3.ReadyForQuery{TxStatus: 'T'}); !errors.Is(err, errOpenTransaction) {
		t.Errorf("got %v, want %v", err, errOpenTransaction)
	}
}
