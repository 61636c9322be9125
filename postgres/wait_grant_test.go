package postgres

import (
	"slices"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/postgres/internal/pgerr"
	"github.com/interlock-go/lock/postgres/internal/pgsession"
)

func TestBegin_SessionHoldsTheLock_Refuses(t *testing.T) {
	s := offlineSession(t)
	holderOn(s, 0)
	a := &attempt{waiter: waiterFor(s, 1), s: s, borrowed: true}
	if a.begin() {
		t.Error("a waiter blocks on its holder's session, where the server would grant the lock again")
	}
}

func TestAccept_RestoringTheTTLFails_GrantsNothing(t *testing.T) {
	t.Parallel()
	s := sessionOn(t, databaseFor(t).URL())
	_, err := s.value(expect.Context(t), pgsession.Guarded("il_ping", "SELECT $2::text::int, $3::text"), "1", "")
	must(t, err) // a real ping now fails, since its setting's name is no number
	a := attemptOn(t, s, false)
	defer s.Leave()
	defer a.end()
	a.waiter = waiterFor(s, 1)
	a.answer = "t"
	if a.accept() {
		t.Error("the lock is granted, although the server has not confirmed its TTL")
	}
}

func TestRecord_CommitFails_TTLIsUnconfirmed(t *testing.T) {
	failedCommit := &pgproto3.ErrorResponse{Severity: "ERROR", Code: "57014"}
	s := offlineSession(t, append(slices.Concat(resultOf("t"), resultOf(isConfirmed)), failedCommit)...)
	a := attemptOn(t, s, false)
	s.Write(exclusiveMode.take)
	s.Write(confirmIfFresh)
	if err := a.exec(0); !pgerr.HasCode(err, failedCommit.Code) {
		t.Fatalf("got %v, want the commit's error", err)
	}
	if !a.acquired() || a.fullTTL {
		t.Errorf("acquired: %v, full TTL: %v; a rollback keeps the lock and resets the timeout", a.acquired(), a.fullTTL)
	}
}

func TestGrant_TwoWritersOfOneKey_GrantsOne(t *testing.T) {
	s := offlineSession(t)
	if granted := waiterFor(s, 2).finish(holderOn(s, 0)); !granted || s.holders != 1 {
		t.Errorf("granted: %v, with %d holders, want one", granted, s.holders)
	}
}

func TestGrant_ServerEndedTheSession_GrantsNothing(t *testing.T) {
	s := offlineSession(t)
	won := holderOn(s, 0)
	s.Stop(errBackendGone)
	if waiterFor(s, 1).finish(won) {
		t.Error("a lock that the server has freed is granted")
	}
}
