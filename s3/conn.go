package s3

import (
	"cmp"
	"context"
	"crypto/tls"
	"net/http"
	"net/http/httptrace"
	"sync/atomic"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/interlock-go/lock/internal/base/backoff"
	"github.com/interlock-go/lock/internal/storekit/dialer"
	"github.com/interlock-go/lock/internal/storekit/httpconn"
)

const (
	// connectTimeout is how long a new connection may take to answer before the next address is tried.
	connectTimeout = 3 * time.Second

	maxIdle = maxRequests // for a round of renewals
	// maxIdleTime is how long all connections but one may stay unused. It is longer than the default
	// interval of renewals.
	maxIdleTime = 15 * time.Second
)

// conn is the HTTP client of a Locker from a URL. It follows no redirect.
type conn struct {
	dialer    *dialer.Dialer
	transport atomic.Pointer[http.Transport]
}

// connect takes t over. Its last connection has no idle timeout, since it outlasts trouble with new ones.
func (c *conn) connect(b *bucket, t *http.Transport) {
	c.dialer = dialer.New(dialer.Config{Timeout: 30 * time.Second, Probe: func(ctx context.Context, _ string) error { return c.probe(ctx, b) }})
	t.DialContext, t.IdleConnTimeout, t.MaxIdleConns, t.MaxIdleConnsPerHost = c.dialer.Dial, 0, 0, maxIdle
	t.ForceAttemptHTTP2, t.TLSNextProto = false, nil // HTTP/1.1 closes a connection after a timeout
	c.transport.Store(t)
	b.conn, b.monitor = c, httpconn.ForDialer(connectionStatus, c.dialer)
	go c.dialer.CloseUnused(maxIdleTime)
}

// CheckConns implements [lease.ConnChecker].
func (b *bucket) CheckConns() {
	if b.conn == nil {
		return
	}
	b.conn.dialer.CloseDead(func(ctx context.Context, _ string) error {
		fresh, err := b.conn.readOnNewConn(ctx, b)
		if err == nil {
			fresh.CloseIdleConnections()
		}
		return err
	})
}

func (c *conn) Do(r *http.Request) (*http.Response, error) { return c.transport.Load().RoundTrip(r) }

type clientFunc func(*http.Request) (*http.Response, error)

func (f clientFunc) Do(r *http.Request) (*http.Response, error) { return f(r) }

// intercept is an option that passes the signed request to f.
func intercept(f func(next awss3.HTTPClient, r *http.Request) (*http.Response, error)) func(*awss3.Options) {
	return func(o *awss3.Options) {
		next := o.HTTPClient
		o.HTTPClient = clientFunc(func(r *http.Request) (*http.Response, error) { return f(next, r) })
	}
}

// probe reads over a new connection. If that works, later requests use it or newer ones, and
// those under way get time to finish: Amazon's names have other addresses at every lookup.
func (c *conn) probe(ctx context.Context, b *bucket) error {
	fresh, err := c.readOnNewConn(ctx, b)
	if err != nil {
		return err
	}
	defer c.transport.Swap(fresh).CloseIdleConnections()
	if !backoff.Sleep(ctx, connectTimeout) { // close may have missed it
		fresh.CloseIdleConnections()
	}
	return nil
}

// readOnNewConn returns a new transport, whose only connection has served a read.
func (c *conn) readOnNewConn(ctx context.Context, b *bucket) (*http.Transport, error) {
	fresh := c.transport.Load().Clone()
	var socket atomic.Pointer[httptrace.GotConnInfo]
	limited, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	limited = httptrace.WithClientTrace(limited, &httptrace.ClientTrace{GotConn: func(info httptrace.GotConnInfo) { socket.Store(&info) }})
	_, err := b.getOnce(limited, b.probeKey(), func(o *awss3.Options) { o.HTTPClient = clientFunc(fresh.RoundTrip) })
	if err != nil {
		fresh.CloseIdleConnections()
		if info := socket.Load(); info != nil {
			dialer.Avoid(info.Conn)
		}
		return nil, err
	}
	return fresh, nil
}

func (c *conn) close() {
	c.dialer.Close()
	c.transport.Load().CloseIdleConnections()
}

// tlsConfigOf returns the TLS configuration of a client, or nil if it has none or does not show it.
func tlsConfigOf(o awss3.Options) *tls.Config {
	if isPlainHTTP(aws.ToString(o.BaseEndpoint)) {
		return nil
	}
	switch c := o.HTTPClient.(type) {
	case *conn:
		return httpconn.TLSConfig(c.transport.Load())
	case *awshttp.BuildableClient:
		return httpconn.TLSConfig(c.GetTransport())
	case *http.Client:
		return httpconn.TLSConfig(cmp.Or(c.Transport, http.DefaultTransport))
	}
	return nil
}
