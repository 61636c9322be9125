package leasetable

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/interlock-go/lock/internal/storekit/dialer"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
)

// dialedConn is a connection that a Dialer has made.
type dialedConn struct {
	slowConn
	socket net.Conn
}

func (c *dialedConn) Socket() net.Conn { return c.socket }

// The old address may lead to a former primary that still accepts writes.
func TestGet_NewAddressWorks_OldOneIsNotUsedAgain(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		var address atomic.Value
		d := dialer.New(dialer.Config{
			Lookup: func(context.Context, string) ([]string, error) { return []string{address.Load().(string)}, nil },
			Dial: func(context.Context, string, string) (net.Conn, error) {
				socket, _ := net.Pipe()
				return socket, nil
			},
		})
		p := newPool(Source{Size: 4, Close: d.Close, Connect: func(ctx context.Context) (Conn, error) {
			time.Sleep(2 * connectWait)
			socket, err := d.Dial(ctx, "tcp", "db.test:5432")
			return &dialedConn{socket: socket}, err
		}})
		defer time.Sleep(time.Minute) // for the last login
		defer p.close()
		get := func() *member {
			m, err := p.get(expect.Context(t))
			expect.OK(t, err)
			return m
		}
		address.Store("127.0.0.1")
		old := get()
		address.Store("127.0.0.2")
		current := get()
		p.put(old)
		time.Sleep(dialer.LeaveAfter + time.Second)
		p.put(current)
		if first, second := get(), get(); first == old || second == old {
			t.Error("a statement got the connection to the old address")
		}
	})
}
