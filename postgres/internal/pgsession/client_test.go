package pgsession

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/postgres/internal/pgconnect"
)

func TestConfigure_SessionOfAnotherLocker_IsRefused(t *testing.T) {
	t.Parallel()
	ctx := expect.Context(t)
	s, err := clientOn(t, sharedURL(t)).dial(ctx, time.Minute, "")
	must(t, err)
	defer s.pg.Close(ctx)
	s.mark = "second"
	if err := s.configure(ctx); !errors.Is(err, errPooler) {
		t.Errorf("got %v, want %v", err, errPooler)
	}
}

// The function imitates a pooler that resets the session after each transaction.
func TestProbePooler_LockIsFreedEarly_IsRefused(t *testing.T) {
	t.Parallel()
	ctx := expect.Context(t)
	c := clientOn(t, ownURL(t)+"&search_path=public,pg_catalog")
	s, err := c.dial(ctx, time.Minute, "")
	must(t, err)
	defer s.pg.Close(ctx)
	_, err = pgconnect.QueryRow(ctx, s.pg, "CREATE FUNCTION pg_advisory_lock(bigint) RETURNS void LANGUAGE sql AS 'SELECT pg_advisory_xact_lock($1)'")
	must(t, err)
	if _, _, err := c.probePooler(ctx, s); !errors.Is(err, errPooler) {
		t.Errorf("got %v, want %v", err, errPooler)
	}
}

// A proxy that keeps its clients through a failover may change the server after the handshake.
func TestConfigure_OtherServerThanInHandshake_IsRefused(t *testing.T) {
	t.Parallel()
	ctx := expect.Context(t)
	connect := func() *pgconn.PgConn {
		c, err := pgconn.Connect(ctx, ownURL(t))
		must(t, err)
		t.Cleanup(func() { _ = c.Close(ctx) })
		return c
	}
	s := &pending{Session: offlineSession(t), pg: connect()}
	must(t, s.handshake(ctx))
	s.pg = connect()
	if err := s.configure(ctx); !errors.Is(err, ErrMoved) {
		t.Errorf("got %v, want %v", err, ErrMoved)
	}
}

func TestSwitchover_SeveralSessions_EndsAllOnTheFormerServer(t *testing.T) {
	sessions := []*Session{offlineSession(t), offlineSession(t), offlineSession(t)}
	sessions[1].Server.ID = "current"
	stopUnlessOn("current", sessions)
	for i, want := range []error{ErrMoved, nil, ErrMoved} {
		if err := sessions[i].Err(); !errors.Is(err, want) {
			t.Errorf("session %d: got %v, want %v", i, err, want)
		}
	}
}

// PgBouncer can break down from a cancel request, so pgx sends none unless the statement may
// wait for long.
func TestCancelRequests(t *testing.T) {
	t.Parallel()
	c := clientOn(t, sharedURL(t))
	for _, d := range []pgconnect.Options{pgconnect.QueryOptions(), c.standby.options()} {
		conn, err := c.connector.Connect(t.Context(), d)
		must(t, err)
		err = conn.CancelRequest(t.Context())
		if refused := strings.Contains(fmt.Sprint(err), "cancel requests are disabled"); refused != (d.OnNotice == nil) {
			t.Errorf("a connection that waits for a standby (%v) sends a cancel request: %v", d.OnNotice != nil, err)
		}
		must(t, conn.Close(t.Context()))
	}
}

func TestAwaitStandby_AnotherServerCommits_Fails(t *testing.T) {
	s := offlineSession(t)
	elsewhere := &syncCommit{done: make(chan struct{}), server: "a new primary"}
	close(elsewhere.done)
	s.client.standby.running = true // so that no real commit starts
	s.client.standby.next = elsewhere
	if err := s.AwaitStandby(expect.Context(t)); err == nil {
		t.Error("a commit on another server counts")
	}
}
