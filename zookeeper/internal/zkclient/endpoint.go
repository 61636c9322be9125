package zkclient

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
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

// dial connects to a server.
func (c *Client) dial(ctx context.Context, server Endpoint, timeout time.Duration) (net.Conn, error) {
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
