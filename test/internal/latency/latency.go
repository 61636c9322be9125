// Package latency adds a round-trip time to servers on loopback, for benchmarks.
//
// Unlike faultproxy.Delay, it keeps delays of a millisecond precise on Linux, and pipelined
// requests overlap as they do on a network.
package latency

import (
	"context"
	"io"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/interlock-go/lock/internal/testrig/expect"
)

const (
	bufferSize  = 16 << 10
	maxInFlight = 1 << 14 // replies
)

// network forwards requests at once and delays replies by the whole round trip. Clients cannot
// tell that from half of it in each direction.
type network struct {
	ctx      context.Context // ends with the test
	rtt      time.Duration
	inFlight chan *reply // of all connections: the delay is constant, so the first is due first
	spare    sync.Pool   // benchmarks count the allocations of the whole process
	running  sync.WaitGroup
}

// reply is what one read from a server returned. Without data it closes the connection.
type reply struct {
	client net.Conn
	data   []byte
	due    time.Time
}

// Route returns a function that starts a proxy for the server at addr, and returns the proxy's
// address. The proxies end with the test. If rtt is 0, the function returns addr itself.
func Route(tb testing.TB, rtt time.Duration) func(addr string) string {
	if rtt == 0 {
		return func(addr string) string { return addr }
	}
	t, err := newTimer()
	expect.OK(tb, err)
	ctx, cancel := context.WithCancel(context.Background()) // tb.Context ends before cleanups close their clients
	n := &network{ctx: ctx, rtt: rtt, inFlight: make(chan *reply, maxInFlight)}
	n.spare.New = func() any { return new(reply) }
	n.running.Go(func() {
		defer t.close()
		if err := n.deliver(t); err != nil {
			tb.Errorf("delay a reply: %v", err)
			cancel()
		}
	})
	tb.Cleanup(func() {
		cancel()
		n.running.Wait()
	})
	return func(addr string) string {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		expect.OK(tb, err)
		context.AfterFunc(ctx, func() { l.Close() })
		n.running.Go(func() { n.accept(l, addr) })
		return l.Addr().String()
	}
}

func (n *network) accept(l net.Listener, addr string) {
	for {
		client, err := l.Accept()
		if err != nil {
			return
		}
		n.running.Go(func() { n.forward(client, addr) })
	}
}

func (n *network) forward(client net.Conn, addr string) {
	context.AfterFunc(n.ctx, func() { client.Close() })
	defer n.send(client, nil)
	server, err := new(net.Dialer).DialContext(n.ctx, "tcp", addr)
	if err != nil {
		return
	}
	n.running.Go(func() {
		defer server.Close()
		readAll(client, func(data []byte) { server.Write(data) })
	})
	readAll(server, func(data []byte) { n.send(client, data) })
}

func readAll(from io.Reader, each func(data []byte)) {
	buffer := make([]byte, bufferSize)
	for {
		size, err := from.Read(buffer)
		if size > 0 {
			each(buffer[:size])
		}
		if err != nil {
			return
		}
	}
}

func (n *network) send(client net.Conn, data []byte) {
	r := n.spare.Get().(*reply)
	r.client, r.data, r.due = client, append(r.data[:0], data...), time.Now().Add(n.rtt)
	select {
	case n.inFlight <- r:
	case <-n.ctx.Done():
	}
}

func (n *network) deliver(t *timer) error {
	for {
		select {
		case <-n.ctx.Done():
			return nil
		case r := <-n.inFlight:
			if left := time.Until(r.due); left > 0 {
				if err := t.sleep(left); err != nil {
					return err
				}
			}
			if len(r.data) == 0 {
				r.client.Close()
			} else {
				r.client.Write(r.data) // the connection's reader sees a failure too
			}
			n.spare.Put(r)
		}
	}
}
