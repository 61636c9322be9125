// Package httpconn has the connection rules of the stores that speak HTTP:
//
//  1. The connections are replaced if a request times out or gets a 5xx, and the server has served
//     no other request meanwhile. HTTP/2 would take 45 s to find that a connection is dead.
//  2. HTTP/1.1 can cancel a request only by closing its connection, and the server may accept no
//     new one. So a request on a connection that has worked outlives its caller, until its reply
//     arrives or a new connection works.
package httpconn

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"net/http"
	"net/http/httptrace"
	"sync"
	"sync/atomic"
	"time"

	"github.com/interlock-go/lock/internal/base/await"
	"github.com/interlock-go/lock/internal/storekit/dialer"
	"github.com/interlock-go/lock/internal/storekit/errclass"
)

const (
	// MinSilence is how long a request must go unanswered before the connections are replaced.
	// It is below the shortest timeout of a renewal.
	MinSilence = 900 * time.Millisecond

	// At most maxAbandoned requests outlive their callers, each by at most abandonedTimeout.
	maxAbandoned     = 8
	abandonedTimeout = 5 * time.Minute
)

// Monitor applies the rules to the requests of one store. It is safe for concurrent use.
type Monitor struct {
	status  func(error) int
	replace func()
	dialer  *dialer.Dialer // nil unless the connections are the store's own
	served  atomic.Int64   // counts the requests that a server has carried out or rejected

	abandoned chan struct{} // a semaphore
	connected chan struct{} // each value ends one abandoned request
	closed    chan struct{}
	closing   sync.Once
}

// New returns a Monitor with only rule 1, for a client that is not the store's: an abandoned request
// could block its pool. status returns the HTTP status of an error, or 0 if there was no reply.
func New(status func(error) int, replace func()) *Monitor {
	return &Monitor{
		status: status, replace: replace,
		abandoned: make(chan struct{}, maxAbandoned), connected: make(chan struct{}), closed: make(chan struct{}),
	}
}

// ForDialer returns a Monitor for the connections of d. It must be closed.
func ForDialer(status func(error) int, d *dialer.Dialer) *Monitor {
	m := New(status, func() { d.Replace("") })
	m.dialer = d
	return m
}

// Close ends the requests that have outlived their callers.
func (m *Monitor) Close() { m.closing.Do(func() { close(m.closed) }) }

// Doubt is [errclass.Doubt] for the Monitor's connections.
func (m *Monitor) Doubt(err error) error { return errclass.Doubt(m.dialer, err) }

// Do calls request, which sends one HTTP request with the context that it gets, and reads the whole
// reply. Do may return long after ctx has ended, so call it on a goroutine of its own.
func (m *Monitor) Do[T any](ctx context.Context, request func(context.Context) (T, error)) (T, error) {
	c := &call{monitor: m, caller: ctx, servedBefore: m.served.Load(), sent: time.Now()}
	detached, cancel := await.OutliveDuring(ctx, c.awaitLateReply)
	defer cancel()
	result, err := request(httptrace.WithClientTrace(detached, &httptrace.ClientTrace{
		GetConn: func(string) {
			c.conn.Store(nil)
			if ctx.Err() != nil { // send nothing more for a caller that has left
				cancel()
			}
		},
		GotConn: func(info httptrace.GotConnInfo) { c.conn.Store(&info) },
	}))
	return result, c.finish(err)
}

// call is one request.
type call struct {
	monitor      *Monitor
	caller       context.Context
	servedBefore int64
	sent         time.Time
	conn         atomic.Pointer[httptrace.GotConnInfo]
	abandoned    atomic.Bool
}

func (c *call) finish(err error) error {
	switch status := c.monitor.status(err); {
	case err == nil, status != 0 && status < http.StatusInternalServerError:
		c.monitor.served.Add(1)
		if info := c.conn.Load(); info != nil && !info.Reused {
			c.monitor.endAbandoned()
		}
	case status != 0, !c.abandoned.Load() && c.timedOut():
		c.replaceUnlessServed()
	}
	if errors.Is(err, context.Canceled) && c.caller.Err() != nil {
		return c.caller.Err()
	}
	return err
}

func (c *call) timedOut() bool {
	return errors.Is(c.caller.Err(), context.DeadlineExceeded) && time.Since(c.sent) > MinSilence
}

func (c *call) replaceUnlessServed() {
	if c.monitor.served.Load() == c.servedBefore {
		c.monitor.replace()
	}
}

// awaitLateReply returns when the request of a caller that has left may be canceled.
func (c *call) awaitLateReply(request context.Context) {
	m, info := c.monitor, c.conn.Load()
	if m.dialer == nil || info == nil || !info.Reused {
		return
	}
	if socket, ok := info.Conn.(*tls.Conn); ok && socket.ConnectionState().NegotiatedProtocol == "h2" {
		return
	}
	select {
	case m.abandoned <- struct{}{}:
		defer func() { <-m.abandoned }()
	default:
		return
	}
	c.abandoned.Store(true)
	if c.timedOut() {
		c.replaceUnlessServed()
	}
	select {
	case <-request.Done():
	case <-m.connected:
	case <-m.closed:
	case <-time.After(abandonedTimeout):
	}
}

func (m *Monitor) endAbandoned() {
	for range len(m.abandoned) {
		select {
		case m.connected <- struct{}{}:
		default:
		}
	}
}

// TLSConfig returns the configuration that t uses for HTTPS, or nil if t does not show it. It looks
// behind the wrappers of Kubernetes' client.
func TLSConfig(t http.RoundTripper) *tls.Config {
	switch t := t.(type) {
	case *http.Transport:
		return cmp.Or(t.Clone().TLSClientConfig, new(tls.Config)) // without Clone, this would race with t's first request
	case interface{ WrappedRoundTripper() http.RoundTripper }:
		return TLSConfig(t.WrappedRoundTripper())
	}
	return nil
}
