package redisconn

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"testing"
	"testing/iotest"
	"time"

	"github.com/interlock-go/lock/internal/storekit/dialer"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func TestSentinels_SwitchIsAnnounced_FormerMasterIsDisconnected(t *testing.T) {
	var server net.Conn
	d := dialer.New(dialer.Config{Dial: func(context.Context, string, string) (client net.Conn, _ error) {
		client, server = net.Pipe()
		return client, nil
	}})
	defer d.Close()
	s := &Sentinels{dialer: d, dial: d.Dial, name: "ours"}
	master, err := s.dialForFinder(t.Context(), masterNetwork, "127.0.0.1:1")
	expect.OK(t, err)
	for _, name := range []string{"theirs", "ours"} {
		sentinel, err := s.dialForFinder(t.Context(), "tcp", "127.0.0.1:3")
		expect.OK(t, err)
		go func(server net.Conn) {
			defer server.Close()
			payload := name + " 127.0.0.1 1 127.0.0.1 2"
			fmt.Fprintf(server, "*3\r\n$7\r\nmessage\r\n$14\r\n+switch-master\r\n$%d\r\n%s\r\n", len(payload), payload)
		}(server)
		_, err = io.ReadAll(iotest.OneByteReader(sentinel))
		expect.OK(t, err)
		if closed := errors.Is(master.SetDeadline(time.Time{}), io.ErrClosedPipe); closed != (name == "ours") {
			t.Errorf("after a switch of %s: closed = %v", name, closed)
		}
	}
}
