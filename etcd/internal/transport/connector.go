package transport

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/connectivity"

	"github.com/interlock-go/lock/internal/base/backoff"
	"github.com/interlock-go/lock/internal/base/tasks"
	"github.com/interlock-go/lock/internal/storekit/clusterpin"
	"github.com/interlock-go/lock/internal/storekit/dialer"
)

// connector keeps a connection to each endpoint of a URL, and uses it only once its server has
// shown that it belongs to the pinned cluster. gRPC's own balancer would use any that accepts.
type connector struct {
	config   clientv3.Config
	prefix   string
	repin    func(context.Context) error // see Client.Repin
	readOnly bool
	direct   bool // no HTTP proxy is configured, which only gRPC's own dialer would use
	dialer   *dialer.Dialer
	pin      clusterpin.Pin
	revision atomic.Int64 // of the last transaction
	logins   logins
	answers  atomic.Uint64 // how many requests have succeeded

	life context.Context
	end  context.CancelFunc
	bg   tasks.Group

	mu       sync.Mutex
	routes   []*route
	turn     int           // of the round robin
	verdict  error         // why no connection can be made, if that will last
	changed  chan struct{} // closed when a route changes
	replaced chan struct{} // closed when a silent connection is replaced
}

// route is the state of one endpoint. connector.mu guards conn and err.
type route struct {
	endpoint string
	conn     *serverConn  // nil if there is none
	err      error        // of the last attempt to connect
	dials    atomic.Int32 // calls of dialRoute that are under way
}

func newConnector(config clientv3.Config, prefix string) *connector {
	c := &connector{
		config: config, prefix: prefix, direct: !slices.ContainsFunc(config.Endpoints, hasHTTPProxy),
		logins:  logins{user: config.Username, password: config.Password, anyServer: make(chan struct{}, 1)},
		changed: make(chan struct{}), replaced: make(chan struct{}),
	}
	for _, endpoint := range config.Endpoints {
		c.routes = append(c.routes, &route{endpoint: endpoint})
	}
	c.dialer = dialer.New(dialer.Config{Probe: func(ctx context.Context, endpoint string) error {
		if i := slices.Index(config.Endpoints, endpoint); i >= 0 {
			return c.connect(ctx, c.routes[i])
		}
		return errConnLost
	}})
	c.life, c.end = context.WithCancel(context.Background())
	return c
}

func (c *connector) close() {
	c.end()
	c.dialer.Close()
	c.bg.Close()
}

// maintain connects r whenever it has no connection.
func (c *connector) maintain(r *route) {
	pause := backoff.Exponential{Min: 50 * time.Millisecond}
	for c.life.Err() == nil {
		if conn, changed := c.connOf(r); conn != nil {
			pause.Reset()
			select {
			case <-changed:
			case <-c.life.Done():
			}
			continue
		}
		err := c.connect(c.life, r)
		if err == nil {
			continue
		}
		if c.recordFailure(r, err) {
			c.reconsider()
		}
		// Longer pauses would use up a short TTL, but a server that answers may check a password
		// each time.
		pause.Max = 250 * time.Millisecond
		if errors.Is(err, clusterpin.ErrForeign) || IsRefused(err) {
			pause.Max = refusalPause
		}
		backoff.Sleep(c.life, min(pause.Next(), cmp.Or(c.pin.Left(), refusalPause)))
	}
}

func (c *connector) connOf(r *route) (conn *serverConn, changed <-chan struct{}) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return r.conn, c.changed
}

// recordFailure reports whether every endpoint now leads to a server that cannot be used.
func (c *connector) recordFailure(r *route, err error) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if r.conn != nil {
		return false
	}
	r.err = err
	c.routesChangedLocked()
	if !c.allRefuseLocked() {
		c.verdict = nil
	}
	return !slices.ContainsFunc(c.routes, func(r *route) bool { return !isRejection(r.err) })
}

// allRefuseLocked reports whether the last error of every route is permanent.
func (c *connector) allRefuseLocked() bool {
	return !slices.ContainsFunc(c.routes, func(r *route) bool { return !IsPermanent(r.err) })
}

// routesChangedLocked tells the waiters and the pin.
func (c *connector) routesChangedLocked() {
	notify(&c.changed)
	if slices.ContainsFunc(c.routes, func(r *route) bool { return r.conn != nil }) {
		_ = c.pin.Check(c.pin.ID()) // ends a Miss
	} else {
		c.pin.Miss()
	}
}

func notify(event *chan struct{}) {
	close(*event)
	*event = make(chan struct{})
}

// connect gives r a new connection. One that r has is replaced only if the new server has a quorum.
func (c *connector) connect(ctx context.Context, r *route) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	old, _ := c.connOf(r)
	s, err := c.dialRoute(ctx, r)
	if err != nil {
		return err
	}
	err = c.verify(ctx, s)
	if err == nil && old != nil {
		err = s.checkQuorum(ctx)
	}
	if err != nil {
		s.avoid()
		return err
	}
	c.install(r, old, s)
	return nil
}

// checkQuorum needs no login: a member confirms its leader before it checks the rights for a read.
func (s *serverConn) checkQuorum(ctx context.Context) error {
	_, err := pb.NewKVClient(s.ClientConn).Range(clientv3.WithRequireLeader(ctx), &pb.RangeRequest{Key: []byte{0}, CountOnly: true})
	if err = clientv3.ContextError(ctx, err); IsRefused(err) {
		return nil
	}
	return err
}

// install puts s in the place of old, unless another connection was faster.
func (c *connector) install(r *route, old, s *serverConn) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if r.conn != nil && r.conn != old || !s.keep() {
		return
	}
	if r.conn != nil {
		r.conn.retire()
		notify(&c.replaced)
	}
	c.logins.use(s)
	inUse, retire := context.WithCancel(c.life)
	s.retire = retire
	r.conn = s
	r.err = nil
	c.verdict = nil
	c.routesChangedLocked()
	c.bg.Go(func() {
		s.WaitForStateChange(inUse, connectivity.Ready)
		c.drop(s)
		backoff.Sleep(c.life, RequestTimeout) // requests that are under way may still be answered
		_ = s.Close()
	})
}

// drop stops new requests from using s.
func (c *connector) drop(s *serverConn) {
	c.mu.Lock()
	defer c.mu.Unlock()
	s.retire()
	for _, r := range c.routes {
		if r.conn == s {
			r.conn = nil
			c.routesChangedLocked()
		}
	}
}

// replaceAll replaces each connection as soon as a new one, to the endpoint's next address, works.
// A connection can fall silent for good, and gRPC's pings find that only when a lock may be lost.
// dialer.Replace would close the old connections at once, and with them the requests that busy
// servers are about to answer.
func (c *connector) replaceAll() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, r := range c.routes {
		if r.conn != nil {
			r.conn.avoid()
		} else if isRejection(r.err) {
			continue
		}
		isHedging := c.direct && r.dials.Load() > 0
		if !isHedging {
			c.bg.Go(func() { c.replace(r) })
		}
	}
}

// replace connects r anew. It goes on while the attempts time out and r's connection answers nothing.
func (c *connector) replace(r *route) {
	old, _ := c.connOf(r)
	answers := c.answers.Load()
	for !c.waitsOnlyForLogin(r) {
		began := time.Now()
		ctx, cancel := context.WithTimeout(c.life, dialTimeout+RequestTimeout)
		_ = c.connect(ctx, r)
		cancel()
		current, _ := c.connOf(r)
		stillSilent := old != nil && current == old && c.answers.Load() == answers
		if !stillSilent || time.Since(began) < dialTimeout || r.dials.Load() > 0 {
			return
		}
	}
}

// waitsOnlyForLogin reports whether r's connection works while a login is slow. A new connection
// would give the busy server another password to check.
func (c *connector) waitsOnlyForLogin(r *route) bool {
	ctx, cancel := context.WithTimeout(c.life, slowLogin)
	defer cancel()
	s, _ := c.connOf(r)
	return s != nil && c.logins.pending() && s.checkQuorum(ctx) == nil
}

// isRejection reports whether a server answered, but cannot be used.
func isRejection(err error) bool { return errors.Is(err, clusterpin.ErrForeign) || IsPermanent(err) }

// generation returns a channel that is closed when the next connection is replaced. c may be nil.
func (c *connector) generation() <-chan struct{} {
	if c == nil {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.replaced
}
