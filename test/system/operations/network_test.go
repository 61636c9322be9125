//go:build linux

package operations

import (
	"fmt"
	"net"
	"os"
	"slices"
	"sync"

	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/internal/harness/nameserver"
	"github.com/interlock-go/lock/test/internal/latency"
)

// dns is the resolver of this process, which runs one cell, and of its commands.
var dns = nameserver.Install()

// network has the ways from clients to servers.
type network struct {
	networkMu sync.Mutex
	routes    []*route
}

// route is a host name, and the proxy at its address.
type route struct {
	server     string // the host:port for which it was made
	host, port string
	moves      int
	proxy      *faultproxy.Proxy
	direct     *faultproxy.Proxy // at 127.0.0.1 and the same port, for servers that announce each other and resolve no names
	link       *faultproxy.Proxy // behind both, in a Stall: a proxy has one mode, and they may have to refuse meanwhile
}

// Route returns a host name and port that lead through a proxy to the server at addr. It returns
// the same for the same server.
func (c *Cell) Route(addr string) string {
	r := c.routeTo(addr)
	return net.JoinHostPort(r.host, r.port)
}

// Proxy returns the proxy to which the host name of the server at addr now leads.
func (c *Cell) Proxy(addr string) *faultproxy.Proxy { return c.routeTo(addr).proxy }

// DirectProxy returns the proxy at the address that Sentinels announce for the server at addr.
func (c *Cell) DirectProxy(addr string) *faultproxy.Proxy { return c.routeTo(addr).direct }

// Move gives the host name of the server at addr a new address, whose proxy leads to the server at
// to. It returns the proxy at the old address, which keeps working.
func (c *Cell) Move(addr, to string) (old *faultproxy.Proxy) {
	r := c.routeTo(addr)
	c.networkMu.Lock()
	defer c.networkMu.Unlock()
	old = r.proxy
	r.moves++
	c.listen(r, c.pathTo(to))
	return old
}

func (c *Cell) routeTo(addr string) *route {
	c.networkMu.Lock()
	defer c.networkMu.Unlock()
	if i := slices.IndexFunc(c.routes, func(r *route) bool { return r.server == addr }); i >= 0 {
		return c.routes[i]
	}
	r := &route{server: addr, host: fmt.Sprintf("server%d.interlock.test", len(c.routes))}
	var err error
	target := c.pathTo(addr)
	if c.action.Operation == Stall {
		r.link, err = faultproxy.New(target)
		c.Must(err)
		c.Cleanup(r.link.Close)
		target = r.link.Addr()
	}
	r.direct, err = faultproxy.New(target)
	c.Must(err)
	c.Cleanup(r.direct.Close)
	_, r.port, err = net.SplitHostPort(r.direct.Addr())
	c.Must(err)
	c.listen(r, target)
	c.routes = append(c.routes, r)
	return r
}

// pathTo returns the address at which a route's proxies reach a server.
func (c *Cell) pathTo(addr string) string {
	if c.under(Latency) {
		return latency.Route(c, roundTrip)(addr)
	}
	return addr
}

// setMode sets the mode at each address that clients are now given.
func (c *Cell) setMode(mode faultproxy.Mode) {
	c.eachRoute(func(r *route) { r.proxy.SetMode(mode); r.direct.SetMode(mode) })
}

// listen starts a route's proxy and points its name at it. The loopback address is this process's
// own, so the port is free there.
func (c *Cell) listen(r *route, target string) {
	pid := os.Getpid()
	ip := fmt.Sprintf("127.%d.%d.%d", 2+pid/256%250, pid%256, 2+r.moves)
	proxy, err := faultproxy.Listen(net.JoinHostPort(ip, r.port), target)
	c.Must(err)
	c.Cleanup(proxy.Close)
	r.proxy = proxy
	dns.Set(r.host, ip)
}

// eachRoute calls do for each route, of which there must be one.
func (c *Cell) eachRoute(do func(*route)) {
	c.networkMu.Lock()
	routes := slices.Clone(c.routes)
	c.networkMu.Unlock()
	if len(routes) == 0 {
		c.Fatal(problemMark, "the set-up did not call Options.Route")
	}
	for _, r := range routes {
		do(r)
	}
}
