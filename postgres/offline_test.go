package postgres

import (
	"net"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/interlock-go/lock/internal/testrig/expect"
)

// offlineSession returns a session whose server only imitates a login. It answers the first request
// with reply, if there is one, and no other.
func offlineSession(t *testing.T, reply ...pgproto3.BackendMessage) *session {
	t.Helper()
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	must(t, err)
	t.Cleanup(func() { _ = listener.Close() })
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			go serveLogin(conn, reply)
		}
	}()
	st := storeOn(t, "postgres://app@"+listener.Addr().String()+"/shop?sslmode=disable", Options{})
	s, err := st.connect(expect.Context(t), time.Minute)
	must(t, err)
	t.Cleanup(func() { s.Stop(errBackendGone) })
	return s
}

func serveLogin(conn net.Conn, reply []pgproto3.BackendMessage) {
	defer conn.Close()
	server := pgproto3.NewBackend(conn, conn)
	send := func(messages ...pgproto3.BackendMessage) {
		for _, m := range messages {
			server.Send(m)
		}
		server.Send(&pgproto3.ReadyForQuery{TxStatus: 'I'})
		_ = server.Flush() // the next Receive fails too
	}
	request, err := server.ReceiveStartupMessage()
	for ; err == nil; request, err = server.Receive() {
		switch m := request.(type) {
		case *pgproto3.StartupMessage:
			send(new(pgproto3.AuthenticationOk), &pgproto3.BackendKeyData{ProcessID: 1, SecretKey: make([]byte, 4)})
		case *pgproto3.Query:
			switch {
			case strings.Contains(m.String, "server_version_num"): // the handshake
				send(resultOf("f", "t", "1", "00000001", "5", "server", "64", "f", "150000")...)
			case strings.Contains(m.String, "interlock.session"), strings.Contains(m.String, "pg_lock_status"): // the mark, and the preflight
				send(resultOf("", "server")...)
			case !strings.Contains(m.String, "'synchronous_commit', 'on'"): // a commit waits for the standby for ever
				send()
			}
		case *pgproto3.Sync:
			if len(reply) > 0 {
				send(reply...)
				reply = nil
			}
		}
	}
}

// resultOf returns the messages of a statement with one row.
func resultOf(columns ...string) []pgproto3.BackendMessage {
	row := new(pgproto3.DataRow)
	for _, column := range columns {
		row.Values = append(row.Values, []byte(column))
	}
	return []pgproto3.BackendMessage{
		&pgproto3.RowDescription{Fields: make([]pgproto3.FieldDescription, len(columns))}, row, new(pgproto3.CommandComplete),
	}
}
