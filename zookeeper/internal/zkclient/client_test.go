package zkclient

import (
	"net"
	"testing"
	"time"

	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/zookeeper/internal/wire"
)

const (
	prefix         = "/test"
	tick           = 200 * time.Millisecond // of the tests' servers
	sessionTimeout = 30 * time.Second       // outlasts the stalls of a busy machine
	waitLimit      = 20 * time.Second       // for an event
)

var must, within = expect.OK, expect.Within

func clientOn(t *testing.T, addr string) *Client {
	t.Helper()
	c, err := New([]string{addr}, Config{Prefix: prefix, Tick: tick})
	must(t, err)
	t.Cleanup(c.Close)
	s, _, err := c.Join(t.Context(), nil)
	must(t, err)
	s.End()
	return c
}

func sessionOn(t *testing.T, addr string) *Session {
	t.Helper()
	s, err := clientOn(t, addr).Connect(t.Context(), sessionTimeout, ProbeTimeout)
	must(t, err)
	t.Cleanup(s.End)
	return s
}

// fakeServer accepts every handshake, and answers each request with the result of reply.
func fakeServer(t *testing.T, reply func(xid, op int32) wire.Packet) (addr string) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	t.Cleanup(func() { l.Close() })
	serve := func(conn net.Conn) {
		defer conn.Close()
		wire.ReadFrame(conn)
		conn.Write(wire.Packet{}.Int(0, int32(sessionTimeout.Milliseconds())).Long(1).Text("password").Frame())
		for {
			request, err := wire.ReadFrame(conn)
			if err != nil {
				return
			}
			conn.Write(reply(request.Int(), request.Int()).Frame())
		}
	}
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			go serve(conn)
		}
	}()
	return l.Addr().String()
}

// succeed is a reply without an error, with an empty text and a zero stat.
func succeed(xid, _ int32) wire.Packet {
	return append(wire.Packet{}.Int(xid).Long(1).Int(0).Text(""), make([]byte, wire.StatSize)...)
}
