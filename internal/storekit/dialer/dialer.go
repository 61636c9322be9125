// Package dialer has the connection rules of every store, behind the dial function that
// every client takes:
//
//  1. If a DNS lookup fails or is slow, the last good addresses are used. That has no time
//     limit: an open connection stays with its server for as long, so a limit would lose
//     locks and prevent nothing. Another server may have such a remembered address by now: see
//     Unconfirmed. A name that does not exist is not dialed while another name resolves.
//  2. An address that refused, did not answer or was reported with Replace is tried last.
//  3. A working connection is closed only once a new one works: see Config.Probe.
//  4. A name is looked up every LookupInterval, and connections to addresses that it has
//     left are replaced: see LeaveAfter.
//  5. A user's function that hangs blocks nobody past the end of their ctx.
//  6. A new connection that stays silent does not delay the next one: see Hedge and CloseDead.
package dialer

import (
	"cmp"
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/interlock-go/lock/internal/base/await"
)

const (
	// LookupInterval is how often names are checked for a move.
	LookupInterval = 10 * time.Second
	// CallbackTimeout limits a lookup, a Probe and a user's callback. It allows for two dead
	// nameservers, at the resolver's default of 5 s each.
	CallbackTimeout = 15 * time.Second
	// fallbackDelay is how long a dial waits for a lookup before it uses the last addresses,
	// and for one address before it tries the next too.
	fallbackDelay = 200 * time.Millisecond
)

// DialFunc is the dial function that clients take.
type DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error)

// LookupFunc resolves a host name to addresses: ip, or ip:port to override the port.
type LookupFunc = func(ctx context.Context, host string) ([]string, error)

// Config configures a Dialer. All fields are optional.
type Config struct {
	// Dial is the user's dial function. Unless Lookup is set too, it gets names unresolved,
	// since it may lead to a proxy that alone knows them.
	Dial DialFunc
	// Lookup is the user's resolver.
	Lookup LookupFunc
	// Timeout limits the dial of each address, without the lookup.
	Timeout time.Duration
	// Probe opens a new connection to name, which is host:port, through this Dialer, and returns
	// nil if the server accepts the login and can serve. The Dialer then closes the connections
	// that are to be replaced. Without Probe it closes none: a store whose locks end with their
	// connection asks Moved, and decides by itself.
	Probe func(ctx context.Context, name string) error
}

// Dialer makes the connections of one store. It is safe for concurrent use.
type Dialer struct {
	config Config
	life   context.Context
	cancel context.CancelFunc

	mu      sync.Mutex
	hosts   map[string]*host // by name, without a port
	conns   map[*conn]struct{}
	probing map[string]bool // by host:port

	greetings map[string]greeting // by host:port
	checking  map[string]bool     // by host:port: see CloseDead
}

// New returns a Dialer, which must be closed.
func New(config Config) *Dialer {
	if config.Dial == nil {
		keepAlive := net.KeepAliveConfig{Enable: true, Idle: 15 * time.Second, Interval: 5 * time.Second, Count: 3}
		config.Dial = (&net.Dialer{KeepAliveConfig: keepAlive}).DialContext
		if config.Lookup == nil {
			config.Lookup = func(ctx context.Context, host string) ([]string, error) {
				return net.DefaultResolver.LookupHost(ctx, host)
			}
		}
	}
	d := &Dialer{config: config, hosts: make(map[string]*host), conns: make(map[*conn]struct{}), probing: make(map[string]bool)}
	d.greetings = make(map[string]greeting)
	d.checking = make(map[string]bool)
	d.life, d.cancel = context.WithCancel(context.Background())
	return d
}

// Close ends the work in the background. It leaves the connections open.
func (d *Dialer) Close() { d.cancel() }

// Dial connects to the first address of addr that accepts. addr may also have an address that
// Lookup returned: the connection then belongs to that name.
func (d *Dialer) Dial(ctx context.Context, network, addr string) (net.Conn, error) {
	hostname, port, err := net.SplitHostPort(addr)
	if err != nil || network == "unix" || !d.resolves(hostname) {
		c := &conn{dialer: d, name: addr}
		if c.host, c.addr = d.hostOf(hostname, addr); c.host != nil {
			c.name = net.JoinHostPort(c.host.name, port)
		}
		return d.dialOne(ctx, network, addr, c)
	}
	h := d.host(hostname)
	addrs, err := d.resolve(ctx, h)
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: network, Err: err}
	}
	return dialFirst(ctx, addrs, func(ctx context.Context, a string) (net.Conn, error) {
		return d.dialOne(ctx, network, withPort(a, port), &conn{dialer: d, name: addr, host: h, addr: a})
	})
}

// Lookup returns the addresses of a host in the order in which to try them, for a client
// that tries each by itself.
func (d *Dialer) Lookup(ctx context.Context, hostname string) ([]string, error) {
	if !d.resolves(hostname) {
		return []string{hostname}, nil
	}
	return d.resolve(ctx, d.host(hostname))
}

func (d *Dialer) resolves(hostname string) bool {
	_, err := netip.ParseAddr(hostname)
	return err != nil && hostname != "" && d.config.Lookup != nil
}

func withPort(addr, port string) string {
	if _, _, err := net.SplitHostPort(addr); err == nil {
		return addr
	}
	return net.JoinHostPort(addr, port)
}

// dialOne connects c to addr.
func (d *Dialer) dialOne(ctx context.Context, network, addr string, c *conn) (net.Conn, error) {
	if d.config.Timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, d.config.Timeout)
		defer cancel()
	}
	c.dialed = time.Now()
	d.assign(ctx, c)
	raw, err := await.Call(ctx, func() (net.Conn, error) { return d.config.Dial(ctx, network, addr) }, closeConn)
	if err == nil {
		d.assign(ctx, c) // the dial of another address may have begun meanwhile
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if err != nil {
		if ctx.Err() == nil || time.Since(c.dialed) >= fallbackDelay {
			c.host.avoid(c.addr)
		}
		if _, wrapped := errors.AsType[*net.OpError](err); !wrapped && ctx.Err() != nil {
			err = &net.OpError{Op: "dial", Net: network, Err: err} // clients conclude from it that nothing was sent
		}
		return nil, err
	}
	c.Conn, c.opened = raw, time.Now()
	d.conns[c] = struct{}{}
	if c.host != nil {
		c.state = c.host.address(c.addr)
		c.state.conns++
	}
	return c.withSocket(), nil
}

func closeConn(c net.Conn) { _ = c.Close() }

// dialFirst dials addrs in order, with staggered starts, and returns the first connection.
// If all fail, it returns the first error.
func dialFirst(ctx context.Context, addrs []string, dial func(context.Context, string) (net.Conn, error)) (net.Conn, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type result struct {
		conn net.Conn
		err  error
	}
	results, returned := make(chan result), make(chan struct{})
	defer close(returned)
	var firstErr error
	for pending := len(addrs); pending > 0; {
		if len(addrs) > 0 {
			go func(addr string) {
				c, err := dial(ctx, addr)
				select {
				case results <- result{c, err}:
				case <-returned:
					if err == nil {
						closeConn(c)
					}
				}
			}(addrs[0])
			addrs = addrs[1:]
		}
		select {
		case r := <-results:
			if r.err == nil {
				return r.conn, nil
			}
			firstErr = cmp.Or(firstErr, r.err)
			pending--
		case <-time.After(fallbackDelay):
		}
	}
	return nil, firstErr
}

// hostOf returns the host that has one of the two spellings of an address, and that spelling.
// The address may be from an answer before the last.
func (d *Dialer) hostOf(ip, ipPort string) (found *host, spelling string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, h := range d.hosts {
		for _, addr := range [...]string{ip, ipPort} {
			if slices.Contains(h.addrs, addr) && h.err == nil {
				return h, addr
			}
			if a := h.known[addr]; a != nil && (found == nil || a.seen.After(found.known[spelling].seen)) {
				found, spelling = h, addr
			}
		}
	}
	return found, spelling
}

// IsDialError reports whether err says that no connection came about, so that nothing was sent.
func IsDialError(err error) bool {
	op, ok := errors.AsType[*net.OpError](err)
	return ok && op.Op == "dial"
}
