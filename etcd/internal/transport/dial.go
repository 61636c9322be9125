package transport

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/url"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	grpcbackoff "google.golang.org/grpc/backoff"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"

	"github.com/interlock-go/lock/internal/storekit/dialer"
)

// dialTimeout allows for distant servers: TCP, TLS and HTTP/2 take several round trips.
const dialTimeout = 5 * time.Second

// serverConn is one connection to one server. It never reconnects, so what is known about its
// server stays true, also behind a load balancer.
type serverConn struct {
	*grpc.ClientConn
	addr     string
	token    string                    // that the server accepts; empty if it has no authentication
	offered  string                    // the token that was current before
	socket   atomic.Pointer[net.Conn]  // nil unless the server has accepted the connection
	answered atomic.Uint64             // connector.answers at its last answer
	asked    atomic.Pointer[time.Time] // when the first request since its last answer was sent, or nil
	keep     func() bool               // lets it outlive the ctx of dial; false if that has ended
	retire   context.CancelFunc        // set while a route has it
}

// dial connects to addr, which is endpoint or one of its addresses. If that fails, the first
// request returns the cause. The connection is closed when ctx ends.
func (c *connector) dial(ctx context.Context, endpoint, addr string) (*serverConn, error) {
	s := &serverConn{addr: addr}
	creds := insecure.NewCredentials()
	if c.config.TLS != nil {
		creds = credentials.NewTLS(c.config.TLS)
	}
	opts := []grpc.DialOption{
		grpc.WithTransportCredentials(oneHandshake{creds, s}),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: grpcbackoff.DefaultConfig, MinConnectTimeout: dialTimeout}),
		// The timeout outlasts any stall that locks survive at the default TTL: the server may
		// accept no other connection.
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 20 * time.Second}),
		// Fixed window sizes save the messages that gRPC sends to find the best ones.
		// Answers are small.
		grpc.WithInitialWindowSize(1 << 20), grpc.WithInitialConnWindowSize(1 << 20),
		grpc.WithIdleTimeout(0),
	}
	if c.direct {
		dial := c.dialer.ForAttempt(ctx)
		opts = append(opts, grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return dial(ctx, "tcp", addr) }))
	}
	var err error
	if s.ClientConn, err = grpc.NewClient("passthrough:///"+url.PathEscape(endpoint), opts...); err != nil {
		return nil, err
	}
	s.keep = context.AfterFunc(ctx, s.close)
	connecting, cancel := context.WithTimeout(ctx, dialTimeout+time.Second)
	defer cancel()
	s.Connect()
	s.WaitForStateChange(connecting, connectivity.Idle)
	s.WaitForStateChange(connecting, connectivity.Connecting)
	return s, nil
}

// dialRoute is dial for a route, with further attempts while the server is silent.
func (c *connector) dialRoute(ctx context.Context, r *route) (*serverConn, error) {
	r.dials.Add(1)
	defer r.dials.Add(-1)
	s, err := c.dialer.Hedge(ctx, func(attempt context.Context) (*serverConn, error) {
		s, err := c.dial(attempt, r.endpoint, r.endpoint)
		if err == nil && !s.keep() {
			return nil, attempt.Err()
		}
		return s, err
	}, (*serverConn).close)
	if err != nil {
		return nil, err
	}
	s.keep = context.AfterFunc(ctx, s.close)
	return s, nil
}

func (s *serverConn) close() { _ = s.Close() }

// isLate reports whether the server has answered nothing for longer than a request usually takes.
func (s *serverConn) isLate() bool {
	asked := s.asked.Load()
	return asked != nil && time.Since(*asked) >= minHedgeDelay
}

// avoid puts the server's address last among those of its name.
func (s *serverConn) avoid() {
	if socket := s.socket.Load(); socket != nil {
		dialer.Avoid(*socket)
	}
}

// oneHandshake keeps gRPC from reconnecting. A dial function could not: gRPC uses an HTTP proxy
// only without one.
type oneHandshake struct {
	credentials.TransportCredentials
	conn *serverConn
}

var errConnLost = errors.New("the connection was lost")

func (h oneHandshake) ClientHandshake(ctx context.Context, authority string, socket net.Conn) (net.Conn, credentials.AuthInfo, error) {
	if !h.conn.socket.CompareAndSwap(nil, &socket) {
		return nil, nil, errConnLost
	}
	return h.TransportCredentials.ClientHandshake(ctx, authority, socket)
}

func (h oneHandshake) Clone() credentials.TransportCredentials {
	return oneHandshake{h.TransportCredentials.Clone(), h.conn}
}

func hasHTTPProxy(endpoint string) bool {
	proxy, _ := http.ProxyFromEnvironment(&http.Request{URL: &url.URL{Scheme: "https", Host: endpoint}})
	return proxy != nil
}
