package redisconn

import (
	"context"
	"errors"
	"io"
	"net"
	"testing"
	"time"

	"github.com/interlock-go/lock/internal/storekit/dialer"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func TestSentinels_SwitchIsAnnounced_FormerMasterIsDisconnected(t *testing.T) {
	d := dialer.New(dialer.Config{Dial: func(context.Context, string, string) (net.Conn, error) {
		client, _ := net.Pipe()
		return client, nil
	}})
	defer d.Close()
	s := &Sentinels{dialer: d, name: "ours"}
	s.SetMaster("127.0.0.1:1")
	master, err := d.Dial(t.Context(), "tcp", "127.0.0.1:1")
	expect.OK(t, err)
	s.adopt(master, "127.0.0.1:1")
	for _, name := range []string{"theirs", "ours"} {
		s.announced(name + " 127.0.0.1 1 127.0.0.1 2")
		if closed := errors.Is(master.SetDeadline(time.Time{}), io.ErrClosedPipe); closed != (name == "ours") {
			t.Errorf("after a switch of %s: closed = %v", name, closed)
		}
	}
}
