package roundtrips

import (
	"bytes"
	"context"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/interlock-go/lock/internal/testrig/expect"
)

const (
	// quiet is the pause in all traffic after which a client counts as waiting for replies.
	quiet = 5 * time.Millisecond
	// maxDelay limits how long a reply is held back if the traffic never pauses.
	maxDelay = 200 * time.Millisecond
	// maxDelayedTrips is the number of a call's round trips after which replies pass at once.
	maxDelayedTrips = 200
)

// proxy counts sequential round trips: the longest chain of requests in which each was sent after
// the reply to the one before. Unlike [Counter], it counts a pipeline, or requests to several
// servers, as one. For that it holds replies back until the client has sent all that it can
// without them. A client that stalls in the middle of a pipeline adds one to the count.
type proxy struct {
	bytes atomic.Int64 // in both directions

	mu          sync.Mutex
	answered    int // the length of the longest chain whose last reply was delivered
	delayUntil  int // the value of answered from which replies pass at once
	lastTraffic time.Time
}

// count returns the sequential round trips of call.
func (p *proxy) count(call func()) int {
	p.mu.Lock()
	before := p.answered
	p.delayUntil = before + maxDelayedTrips
	p.mu.Unlock()
	call()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.delayUntil = 0
	return p.answered - before
}

// route returns a function for catalog.Options.Route. Its listeners end with the test.
func (p *proxy) route(tb testing.TB) func(addr string) string {
	ctx, cancel := context.WithCancel(context.Background()) // tb.Context ends before cleanups close their clients
	var running sync.WaitGroup
	tb.Cleanup(func() {
		cancel()
		running.Wait()
	})
	return func(addr string) string {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		expect.OK(tb, err)
		context.AfterFunc(ctx, func() { l.Close() })
		running.Go(func() {
			for {
				client, err := l.Accept()
				if err != nil {
					return
				}
				running.Go(func() { p.forward(ctx, client, addr) })
			}
		})
		return l.Addr().String()
	}
}

// reply is what one read from a server returned.
type reply struct {
	data     []byte
	chain    int // the length of the chain that it ends
	received time.Time
}

func (p *proxy) forward(ctx context.Context, client net.Conn, addr string) {
	defer client.Close()
	defer context.AfterFunc(ctx, func() { client.Close() })()
	server, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
	if err != nil {
		return
	}
	var chain atomic.Int64 // of the connection's latest request
	replies := make(chan reply, 1<<12)
	go func() {
		defer server.Close()
		readAll(client, func(data []byte) {
			p.bytes.Add(int64(len(data)))
			chain.Store(int64(p.noteTraffic() + 1))
			server.Write(data)
		})
	}()
	go func() {
		defer close(replies)
		readAll(server, func(data []byte) {
			p.bytes.Add(int64(len(data)))
			p.noteTraffic()
			replies <- reply{bytes.Clone(data), int(chain.Load()), time.Now()}
		})
	}()
	for r := range replies {
		for !p.admit(r) {
			time.Sleep(quiet / 5)
		}
		client.Write(r.data) // the connection's reader sees a failure too
	}
}

// noteTraffic returns the length of the longest answered chain.
func (p *proxy) noteTraffic() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.lastTraffic = time.Now()
	return p.answered
}

// admit reports whether r may be delivered now, and counts it if so.
func (p *proxy) admit(r reply) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	delayed := r.chain > p.answered && p.answered < p.delayUntil
	clientMaySend := time.Since(p.lastTraffic) < quiet && time.Since(r.received) < maxDelay
	if delayed && clientMaySend {
		return false
	}
	p.answered = max(p.answered, r.chain)
	return true
}

func readAll(from io.Reader, each func(data []byte)) {
	buffer := make([]byte, 32<<10)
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

func TestProxy_CountsAPipelineOnce(t *testing.T) {
	const requests = 50
	l, err := net.Listen("tcp", "127.0.0.1:0")
	expect.OK(t, err)
	defer l.Close()
	go func() {
		if server, err := l.Accept(); err == nil {
			defer server.Close()
			readAll(server, func(data []byte) { server.Write(data) })
		}
	}()
	var p proxy
	client, err := net.Dial("tcp", p.route(t)(l.Addr().String()))
	expect.OK(t, err)
	defer client.Close()
	expect.OK(t, client.SetDeadline(time.Now().Add(time.Minute)))
	echo := func(n int) {
		for range n {
			_, err := client.Write([]byte{0})
			expect.OK(t, err)
		}
		_, err := io.ReadFull(client, make([]byte, n))
		expect.OK(t, err)
	}
	pipelined := p.count(func() { echo(requests) })
	sequential := p.count(func() {
		for range requests {
			echo(1)
		}
	})
	if pipelined != 1 || sequential != requests {
		t.Errorf("%d requests count as %d round trips in a pipeline, and as %d one by one", requests, pipelined, sequential)
	}
}
