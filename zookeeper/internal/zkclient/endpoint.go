package zkclient

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"time"

	"github.com/interlock-go/lock/internal/base/await"
)

// lookupGrace is how long a reconnect waits for new addresses. It is long enough for the dialer to
// mark the last ones as unconfirmed.
const lookupGrace = 300 * time.Millisecond

// Endpoint is one address of a server.
type Endpoint struct {
	Name string // host:port, as configured
	Addr string // ip:port
}

func (e Endpoint) String() string {
	if e.Name == e.Addr {
		return e.Name
	}
	return e.Name + " (" + e.Addr + ")"
}

// IsDualStackOf reports whether e and other are an IPv4 and an IPv6 address of one name.
func (e Endpoint) IsDualStackOf(other Endpoint) bool {
	return e.Name == other.Name && (e.Addr[0] == '[') != (other.Addr[0] == '[')
}

// nextIn returns the endpoint after e, or the first if e is not among them.
func (e Endpoint) nextIn(all []Endpoint) Endpoint {
	return all[(slices.Index(all, e)+1)%len(all)]
}

// refreshEndpoints looks the servers' names up, and waits briefly for the answers.
func (c *Client) refreshEndpoints(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, lookupGrace)
	defer cancel()
	_ = c.dialer.Await(ctx, c.servers, lookupGrace) // the last good addresses will do
}

// Endpoints returns the known addresses of the servers: at least one, without duplicates, and
// in a fixed order, so that a round of attempts skips none.
func (c *Client) Endpoints() (all []Endpoint) {
	for _, name := range c.servers {
		for _, addr := range slices.Sorted(slices.Values(c.dialer.Addrs(name))) {
			if e := (Endpoint{name, addr}); !slices.Contains(all, e) {
				all = append(all, e)
			}
		}
	}
	if all == nil { // dialing the name reports why
		return []Endpoint{{c.servers[0], c.servers[0]}}
	}
	return all
}

// Unresolved returns the servers whose names have no known address.
func (c *Client) Unresolved() (names []string) {
	for _, name := range c.servers {
		if len(c.dialer.Addrs(name)) == 0 {
			names = append(names, name)
		}
	}
	return names
}

// dial connects to a server, with further attempts while TCP's or TLS's handshake gets no answer.
func (c *Client) dial(ctx context.Context, server Endpoint, timeout time.Duration) (net.Conn, error) {
	dial := func(ctx context.Context) (net.Conn, error) { return c.dialOnce(ctx, server, timeout) }
	return c.dialer.Hedge(ctx, dial, func(conn net.Conn) { _ = conn.Close() })
}

// redial is dial for a server that may be silent. Without TLS, it first waits until the server answers
// a status request on a new connection. A session's handshake cannot be hedged: each copy
// would take the session from the one before.
func (c *Client) redial(ctx context.Context, server Endpoint, timeout time.Duration) (net.Conn, error) {
	if c.config.TLS == nil {
		ask := func(ctx context.Context) (struct{}, error) { return struct{}{}, c.awaitAnswer(ctx, server, timeout) }
		if _, err := c.dialer.Hedge(ctx, ask, func(struct{}) {}); err != nil {
			return nil, err
		}
	}
	return c.dial(ctx, server, timeout)
}

// awaitAnswer returns nil once the server has answered or closed a new connection.
func (c *Client) awaitAnswer(ctx context.Context, server Endpoint, timeout time.Duration) error {
	conn, err := c.dialOnce(ctx, server, timeout)
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	_ = conn.SetDeadline(time.Now().Add(timeout))
	_, _ = conn.Write([]byte("srvr")) // if it fails, so does the read
	if wrapper, ok := conn.(interface{ NetConn() net.Conn }); ok {
		if tcp, ok := wrapper.NetConn().(*net.TCPConn); ok {
			_ = tcp.CloseWrite() // a server that does not know the request then hangs up
		}
	}
	if _, err := conn.Read(make([]byte, 1024)); errors.Is(err, os.ErrDeadlineExceeded) {
		return fmt.Errorf("handshake timed out after %v: %w", timeout, os.ErrDeadlineExceeded)
	}
	return ctx.Err()
}

func (c *Client) dialOnce(ctx context.Context, server Endpoint, timeout time.Duration) (net.Conn, error) {
	began := time.Now()
	dialing, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	conn, err := c.dialer.Dial(dialing, "tcp", server.Addr)
	if err != nil {
		return nil, explainClose(err)
	}
	c.rtt.Observe(time.Since(began))
	config := c.config.TLS
	if config == nil {
		return conn, nil
	}
	if config.ServerName == "" {
		config = config.Clone()
		config.ServerName, _, _ = net.SplitHostPort(server.Name)
	}
	shaking, done := context.WithTimeout(ctx, c.tlsTimeout(max(timeout, 3*c.rtt.Peak())))
	defer done()
	secured := tls.Client(conn, config)
	// A callback in config may hang.
	if err := await.Err(shaking, func() error { return secured.HandshakeContext(shaking) }); err != nil {
		return nil, errors.Join(fmt.Errorf("TLS handshake: %w", err), conn.Close())
	}
	c.tlsRTT.Observe(time.Since(began))
	return secured, nil
}

// tlsTimeout returns the timeout of a TLS handshake, which takes longer than a request.
func (c *Client) tlsTimeout(timeout time.Duration) time.Duration {
	if len(c.Endpoints()) == 1 { // there is no other server to try
		return RequestTimeout
	}
	return min(max(timeout, 2*c.tlsRTT.Peak()), RequestTimeout)
}
