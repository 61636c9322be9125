package pgxfence

import (
	"errors"
	"io"
	"net"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/interlock-go/lock/fence/internal/fencing"
	"github.com/interlock-go/lock/internal/base/fencewrite"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// The server hangs up on the first COMMIT, so pgx does not send the second.
func TestCommit_ConnectionClosed_UnconfirmedOnlyIfSent(t *testing.T) {
	config, err := pgconn.ParseConfig("host=127.0.0.1 sslmode=disable")
	if err != nil {
		t.Fatal(err)
	}
	client, server := net.Pipe()
	defer client.Close()
	conn, err := pgconn.Construct(&pgconn.HijackedConn{Conn: client, Config: config})
	if err != nil {
		t.Fatal(err)
	}
	go func() {
		defer server.Close()
		_, _ = pgproto3.NewBackend(server, server).Receive()
	}()
	for _, c := range []struct {
		want error
		sent bool
	}{{io.ErrUnexpectedEOF, true}, {pgconn.ErrConnClosed, false}} {
		_, cause := conn.Exec(expect.Context(t), "commit").ReadAll()
		err := fencing.Committed("r", cause)
		if !errors.Is(err, c.want) || errors.Is(err, fencewrite.ErrUnconfirmed) != c.sent {
			t.Errorf("got %v, want %v and ErrUnconfirmed: %v", err, c.want, c.sent)
		}
	}
}

// Pgpool-II reports the end of its session on a standby, while the primary may commit.
func TestCommit_PgpoolEndsTheSession_IsUnconfirmed(t *testing.T) {
	for _, code := range []string{"40001", "25P03"} {
		if err := fencing.Committed("r", &pgconn.PgError{Severity: "FATAL", Code: code}); !errors.Is(err, fencewrite.ErrUnconfirmed) {
			t.Errorf("got %v, want ErrUnconfirmed", err)
		}
	}
}
