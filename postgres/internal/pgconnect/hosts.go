package pgconnect

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/interlock-go/lock/internal/base/await"
)

// otherHostsDelay is how long a name that has never resolved may delay the other hosts of an open store.
const otherHostsDelay = 500 * time.Millisecond

type server struct {
	host string
	port uint16
}

func (s server) isUnixSocket() bool {
	network, _ := pgconn.NetworkAddress(s.host, s.port)
	return network == "unix"
}

// serversOf returns each server of config once. pgx lists it again for an attempt without TLS.
func serversOf(config *pgconn.Config) []server {
	servers := []server{{config.Host, config.Port}}
	for _, f := range config.Fallbacks {
		if s := (server{f.Host, f.Port}); !slices.Contains(servers, s) {
			servers = append(servers, s)
		}
	}
	return servers
}

// ListsSeveral reports whether config has more than one server.
func ListsSeveral(config *pgconn.Config) bool { return len(serversOf(config)) > 1 }

type dnsAnswer struct {
	addrs []string
	err   error
}

// dnsAnswers contains an answer for each host that is not a Unix socket.
type dnsAnswers map[string]*dnsAnswer

// lookup is a [pgconn.LookupFunc].
func (a dnsAnswers) lookup(_ context.Context, host string) ([]string, error) {
	return a[host].addrs, a[host].err
}

// countAddresses returns how many addresses the servers have. An unresolved server counts as one.
func (a dnsAnswers) countAddresses(servers []server) int {
	n := len(servers)
	for _, s := range servers {
		if answer := a[s.host]; answer != nil {
			n += max(len(answer.addrs)-1, 0)
		}
	}
	return n
}

// addresses returns what pgx dials for the servers, in order.
func (a dnsAnswers) addresses(servers []server) (addrs []string) {
	for _, s := range servers {
		hosts := []string{s.host}
		if answer := a[s.host]; answer != nil {
			hosts = answer.addrs
		}
		for _, host := range hosts {
			if _, _, err := net.SplitHostPort(host); err != nil { // a lookup may override the port
				_, host = pgconn.NetworkAddress(host, s.port)
			}
			addrs = append(addrs, host)
		}
	}
	return addrs
}

// lookUpAll looks up all hosts concurrently. With several hosts it uses a shorter timeout, so that a
// hanging lookup leaves time to connect to the other hosts.
func (c *Connector) lookUpAll(ctx context.Context, servers []server, userLookup pgconn.LookupFunc) dnsAnswers {
	answers := make(dnsAnswers)
	for _, s := range servers {
		if !s.isUnixSocket() {
			answers[s.host] = new(dnsAnswer)
		}
	}
	lookupTimeout := callbackTimeout
	if len(answers) > 1 && c.opened.Load() {
		lookupTimeout = otherHostsDelay
	} else if end, ok := ctx.Deadline(); ok && len(answers) > 1 {
		lookupTimeout = min(lookupTimeout, time.Until(end)*3/4)
	}
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	var wg sync.WaitGroup
	for host, a := range answers {
		wg.Go(func() {
			if _, err := netip.ParseAddr(host); err != nil {
				a.addrs, a.err = c.dialer.Lookup(ctx, host)
			} else { // hostaddr and the user's function may replace even an address
				a.addrs, a.err = await.Call(ctx, func() ([]string, error) { return userLookup(ctx, host) }, nil)
			}
		})
	}
	wg.Wait()
	return answers
}
