package postgres

import (
	"context"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/interlock-go/lock/internal/base/await"
	"github.com/interlock-go/lock/internal/storekit/dialer"
)

// otherHostsDelay is how long a name that has never resolved may delay the other hosts of an open store.
const otherHostsDelay = 500 * time.Millisecond

// sessionDialer is the store's [dialer.Dialer]. BeforeConnect may give each connection other
// functions to dial and look up with, so they come with each call.
type sessionDialer struct {
	shared *dialer.Dialer
	lookup atomic.Pointer[pgconn.LookupFunc] // of the last connection
}

// dialFuncKey is the key of a connection's dial function in its ctx.
type dialFuncKey struct{}

func newSessionDialer() *sessionDialer {
	d := new(sessionDialer)
	d.shared = dialer.New(dialer.Config{
		Lookup: func(ctx context.Context, host string) ([]string, error) { return (*d.lookup.Load())(ctx, host) },
		Dial: func(ctx context.Context, network, addr string) (net.Conn, error) {
			return ctx.Value(dialFuncKey{}).(dialer.DialFunc)(ctx, network, addr)
		},
	})
	return d
}

// Dial connects with dial, and sets TCP keep-alives that find a dead host within ttl.
func (d *sessionDialer) Dial(ctx context.Context, network, addr string, dial pgconn.DialFunc, ttl time.Duration) (net.Conn, error) {
	return d.shared.Dial(context.WithValue(ctx, dialFuncKey{}, func(ctx context.Context, network, addr string) (net.Conn, error) {
		c, err := dial(ctx, network, addr)
		if tcp, ok := c.(*net.TCPConn); ok && err == nil {
			_ = tcp.SetKeepAliveConfig(net.KeepAliveConfig{Enable: true, Idle: min(seconds(ttl/3), time.Minute), Interval: seconds(ttl / 9), Count: 3})
		}
		return c, err
	}), network, addr)
}

type dnsAnswer struct {
	addrs []string
	err   error
}

// lookUpAll looks up all hosts at the same time. If there are several, it leaves time for those that resolve.
func (d *sessionDialer) lookUpAll(ctx context.Context, lookup pgconn.LookupFunc, hosts []string, opened bool) map[string]*dnsAnswer {
	d.lookup.Store(&lookup)
	limit := callbackTimeout
	if len(hosts) > 1 && opened {
		limit = otherHostsDelay
	} else if end, ok := ctx.Deadline(); ok && len(hosts) > 1 {
		limit = min(limit, time.Until(end)*3/4)
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	answers := make(map[string]*dnsAnswer)
	var wg sync.WaitGroup
	for _, host := range hosts {
		a := new(dnsAnswer)
		answers[host] = a
		wg.Go(func() {
			if _, err := netip.ParseAddr(host); err != nil {
				a.addrs, a.err = d.shared.Lookup(ctx, host)
			} else { // hostaddr and the user's function may replace even an address
				a.addrs, a.err = await.Call(ctx, func() ([]string, error) { return lookup(ctx, host) }, nil)
			}
		})
	}
	wg.Wait()
	return answers
}
