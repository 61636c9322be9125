package redisconn

import (
	"context"
	"errors"
	"net"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock/internal/storekit/dialer"
	"github.com/interlock-go/lock/internal/storekit/errclass"
)

// masterNetwork tells a dial of the master from one of a Sentinel: go-redis passes it through.
const masterNetwork = "master"

// Sentinels is a client of the master that Sentinels name, which can have a Pool. go-redis' failover
// client only finds the master for it.
type Sentinels struct {
	*goredis.Client
	finder *goredis.Client
	dialer *dialer.Dialer
	dial   dialer.DialFunc
	addrs  []string // of the URL
	name   string   // of the master

	options goredis.Options // for a Sentinel
	server  goredis.Options // for any other server

	mu     sync.Mutex
	master Master
	dialed map[string]bool // the Dialer's names for its address

	// For Poll, also under mu.
	preferred  string
	clients    map[string]*goredis.Client // by address; nil after Close
	othersIdle *time.Timer
	hidesState atomic.Bool // the user may not call SENTINEL MASTER
}

// Master is the server that the client sends to, until its next switch.
type Master struct {
	Addr     string
	switches int
}

// Master returns the present one.
func (s *Sentinels) Master() Master {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.master
}

// InfoOf is [InfoOf] for a server that the Sentinels watch.
func (s *Sentinels) InfoOf(ctx context.Context, addr string) (string, error) {
	return InfoOf(ctx, &s.server, addr)
}

// OpenSentinels is OpenDialer for Sentinels. It also returns their client, with options from a.Options.
func (a *Access) OpenSentinels(o *goredis.UniversalOptions, timeout time.Duration) (*Sentinels, *dialer.Dialer) {
	s := &Sentinels{dial: o.Dialer, addrs: o.Addrs, name: o.MasterName, options: *o.Simple(), server: *o.Simple()}
	s.preferred = o.Addrs[0]
	s.clients = make(map[string]*goredis.Client)
	s.othersIdle = time.AfterFunc(keepOthersFor, s.closeOthers)
	s.options.DB, s.options.Username, s.options.Password = 0, o.SentinelUsername, o.SentinelPassword
	s.dialer = a.openDialer(timeout, s.probe)
	failover, plain := o.Failover(), o.Simple()
	failover.Dialer, plain.Dialer, plain.Addr = s.dialForFinder, s.dialMaster, FailoverAddr
	s.finder, s.Client = goredis.NewFailoverClient(failover), goredis.NewClient(plain)
	return s, s.dialer
}

// probe lets the Dialer replace the connections to a Sentinel whose host name has moved: go-redis
// would keep them for as long as they work.
func (s *Sentinels) probe(ctx context.Context, addr string) error {
	s.mu.Lock()
	isMaster := s.dialed[addr]
	s.mu.Unlock()
	if isMaster {
		return errors.New("the Pool replaces the connections to the master")
	}
	o := s.options
	o.Addr = addr
	client := goredis.NewSentinelClient(&o)
	return errors.Join(client.GetMasterAddrByName(ctx, s.name).Err(), client.Close())
}

// Close closes the connections to the Sentinels too.
func (s *Sentinels) Close() error {
	s.mu.Lock()
	clients := s.clients
	s.clients = nil
	s.othersIdle.Stop()
	s.mu.Unlock()
	errs := []error{s.Client.Close(), s.finder.Close()}
	for _, client := range clients {
		errs = append(errs, client.Close())
	}
	return errors.Join(errs...)
}

// dialMaster asks the Sentinels, if need be at each address of their names.
func (s *Sentinels) dialMaster(ctx context.Context, _, _ string) (net.Conn, error) {
	var attempts []errclass.Attempt
	for rounds := 1; len(attempts) < rounds; {
		conn, err := s.finder.Options().Dialer(ctx, masterNetwork, FailoverAddr)
		if err == nil || !fromSentinels(err) {
			return conn, err
		}
		attempts = append(attempts, errclass.Attempt{Err: Explain(err)})
		for _, addr := range s.addrs {
			rounds = max(rounds, len(s.dialer.Addrs(addr)))
		}
	}
	return nil, errclass.Doubt(s.dialer, errclass.Login(attempts...))
}

func (s *Sentinels) dialForFinder(ctx context.Context, network, addr string) (net.Conn, error) {
	if network == masterNetwork {
		s.SetMaster(addr)
	}
	conn, err := s.dial(ctx, "tcp", addr)
	switch {
	case err != nil:
		return nil, err
	case network != masterNetwork:
		return &sentinelConn{Conn: conn, sentinels: s}, nil
	case !s.adopt(conn, addr):
		_ = conn.Close()
		return nil, errors.New("the Sentinels have just named another master")
	}
	return conn, nil
}

// adopt notes a new connection to addr, and reports whether that is still the master.
func (s *Sentinels) adopt(conn net.Conn, addr string) bool {
	_, name := dialer.Origin(conn)
	s.mu.Lock()
	defer s.mu.Unlock()
	if addr == s.master.Addr {
		s.dialed[name] = true
	}
	return addr == s.master.Addr
}

// SetMaster closes the connections to a former master, even if the new one cannot be reached: the
// former may still accept writes.
func (s *Sentinels) SetMaster(addr string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if addr != s.master.Addr {
		for name := range s.dialed {
			s.dialer.Disconnect(name)
		}
		s.master = Master{addr, s.master.switches + 1}
		s.dialed = make(map[string]bool)
	}
}

// switchMessage matches a Sentinel's announcement: the master's name, its old address and its new.
var switchMessage = regexp.MustCompile(`\+switch-master\r\n\$\d+\r\n(\S+) \S+ \d+ (\S+) (\d+)\r\n`)

// maxSwitchMessage allows for two host names of the greatest length.
const maxSwitchMessage = 1 << 10

// sentinelConn is a connection to a Sentinel. go-redis subscribes to its announcements, but has no
// callback for them, so they are read as they pass.
type sentinelConn struct {
	net.Conn
	sentinels *Sentinels
	tail      string // may be the start of an announcement
}

func (c *sentinelConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	text := c.tail + string(p[:n])
	for _, m := range switchMessage.FindAllStringSubmatch(text, -1) {
		if m[1] == c.sentinels.name {
			c.sentinels.SetMaster(net.JoinHostPort(m[2], m[3]))
		}
		_, text, _ = strings.Cut(text, m[0])
	}
	c.tail = text[max(len(text)-maxSwitchMessage, 0):]
	return n, err
}

// Close puts the address last: go-redis keeps the connections of a Sentinel that serves it.
func (c *sentinelConn) Close() error {
	dialer.Avoid(c.Conn)
	return c.Conn.Close()
}
