package redisconn

import (
	"context"
	"errors"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock/internal/storekit/dialer"
	"github.com/interlock-go/lock/internal/storekit/errclass"
)

// Sentinels is a client of the master that Sentinels name, which can have a Pool.
type Sentinels struct {
	*goredis.Client
	dialer *dialer.Dialer
	dial   dialer.DialFunc
	addrs  []string // of the URL
	name   string   // of the master

	options goredis.Options // for a Sentinel
	server  goredis.Options // for any other server

	mu       sync.Mutex
	master   Master
	dialed   map[string]bool // the Dialer's names for its address
	followed *goredis.Client // of the Sentinel whose announcements are heard; may be nil
	known    []string        // addrs, and the peers that Sentinels have named

	// For Poll, also under mu.
	preferred  string
	clients    map[string]*goredis.Client // by address; nil after Close
	othersIdle *time.Timer
	hidesState atomic.Bool // the user may not call SENTINEL MASTER
	silences   silences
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
	s.known = slices.Clone(o.Addrs)
	s.clients = make(map[string]*goredis.Client)
	s.othersIdle = time.AfterFunc(keepOthersFor, s.closeOthers)
	s.options.DB = 0
	s.options.Username = o.SentinelUsername
	s.options.Password = o.SentinelPassword
	s.dialer = a.openDialer(timeout, s.probe)
	master := o.Simple()
	master.Dialer = s.dialMaster
	master.Addr = FailoverAddr
	s.Client = goredis.NewClient(master)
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
	client := s.newClient(addr, s.dial)
	return errors.Join(s.askMaster(ctx, client).err, client.Close())
}

// Close closes the connections to the Sentinels too.
func (s *Sentinels) Close() error {
	s.mu.Lock()
	clients := s.clients
	s.clients = nil
	followed := s.followed
	s.othersIdle.Stop()
	s.mu.Unlock()
	if followed != nil {
		s.unfollow(followed)
	}
	errs := []error{s.Client.Close()}
	for _, client := range clients {
		errs = append(errs, client.Close())
	}
	return errors.Join(errs...)
}

// dialMaster asks the Sentinels, if need be at each address of their names.
func (s *Sentinels) dialMaster(ctx context.Context, _, _ string) (net.Conn, error) {
	var attempts []errclass.Attempt
	for rounds := 1; len(attempts) < rounds; {
		conn, err := s.dialNamed(ctx)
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

// dialNamed connects to the master that a Sentinel names now.
func (s *Sentinels) dialNamed(ctx context.Context) (net.Conn, error) {
	before := s.Master()
	addr, err := s.findMaster(ctx)
	if err != nil {
		return nil, err
	}
	if now := s.Master(); now != before { // a late answer must not undo a switch
		addr = now.Addr
	}
	s.SetMaster(addr)
	conn, err := s.dial(ctx, "tcp", addr)
	if err == nil && !s.adopt(conn, addr) {
		_ = conn.Close()
		return nil, errors.New("the Sentinels have just named another master")
	}
	return conn, err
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
