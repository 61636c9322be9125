package conformance

import (
	"io"
	"net"
	"strconv"
	"sync"
	"time"

	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/internal/harness/nameserver"
	"github.com/interlock-go/lock/internal/harness/ports"
)

// hostName is the name by which a child reaches the server. Each check has its own nameserver.
const hostName = "store.interlock.test"

// The two addresses that hostName can have.
const (
	firstIP  = "127.0.0.2"
	secondIP = "127.0.0.3"
)

// site is the server behind hostName, with a proxy on each address and the same port.
type site struct {
	t             *tester
	dns           *nameserver.Server
	server, port  string
	first, second *faultproxy.Proxy
}

// site starts a nameserver that answers with ips, and the proxies.
func (t *tester) site(ips ...string) *site {
	dns, err := nameserver.Start()
	t.must(err)
	t.cleanup(dns.Close)
	dns.Set(hostName, ips...)
	s := &site{t: t, dns: dns}
	s.server, err = t.runner.serverAddr()
	t.must(err)
	port, err := ports.Reserve(t.ctx) // checks close a proxy, and nothing else may take its address
	t.must(err)
	t.cleanup(func() error { ports.Release(port); return nil })
	s.port = strconv.Itoa(port)
	s.first, s.second = s.listen(firstIP), s.listen(secondIP)
	return s
}

func (s *site) listen(ip string) *faultproxy.Proxy {
	p, err := faultproxy.Listen(net.JoinHostPort(ip, s.port), s.server)
	s.t.must(err)
	s.t.cleanup(func() error { p.Close(); return nil })
	return p
}

// hangUp listens on the first address like a load balancer without a server: it accepts
// connections and ends them cleanly.
func (s *site) hangUp() (stop func()) {
	l, err := net.Listen("tcp", net.JoinHostPort(firstIP, s.port))
	s.t.must(err)
	var running sync.WaitGroup
	running.Go(func() {
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			running.Go(func() {
				defer c.Close()
				if c.(*net.TCPConn).CloseWrite() == nil && c.SetDeadline(time.Now().Add(time.Second)) == nil {
					_, _ = io.Copy(io.Discard, c) // unread data would turn the close into a reset
				}
			})
		}
	})
	stop = func() {
		_ = ports.CloseListener(l)
		running.Wait()
	}
	s.t.cleanup(func() error { stop(); return nil })
	return stop
}

// child starts a process whose client knows the server by hostName.
func (s *site) child() *process {
	url, err := s.t.runner.viaURL(s.t.runner.server.URL, net.JoinHostPort(hostName, s.port))
	s.t.must(err)
	// HTTP and gRPC clients would ask the machine's proxy for a name that is not localhost.
	return s.t.childAt(url, nameserverEnv+"="+s.dns.Addr(), "NO_PROXY="+hostName, "no_proxy="+hostName)
}
