package conformance

import (
	"io"
	"net"
	"sync"
	"time"

	"github.com/interlock-go/lock/conformance/faultproxy"
	"github.com/interlock-go/lock/internal/harness/nameserver"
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
	t             *T
	dns           *nameserver.Server
	server, port  string
	first, second *faultproxy.Proxy
}

// site starts a nameserver that answers with ips, and the proxies.
func (t *T) site(ips ...string) *site {
	dns, err := nameserver.Start()
	t.must(err)
	t.cleanup(dns.Close)
	dns.Set(hostName, ips...)
	s := &site{t: t, dns: dns}
	s.server, err = t.runner.serverAddr()
	t.must(err)
	for range 10 { // the port may be in use on the second address
		s.first, err = s.listen(firstIP, "0")
		t.must(err)
		_, s.port, _ = net.SplitHostPort(s.first.Addr())
		if s.second, err = s.listen(secondIP, s.port); err == nil {
			break
		}
	}
	t.must(err)
	return s
}

func (s *site) listen(ip, port string) (*faultproxy.Proxy, error) {
	p, err := faultproxy.Listen(net.JoinHostPort(ip, port), s.server)
	if err == nil {
		s.t.cleanup(func() error { p.Close(); return nil })
	}
	return p, err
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
		_ = l.Close()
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
