package pgsession

import (
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/tasks"
	"github.com/interlock-go/lock/postgres/internal/pgconnect"
	"github.com/interlock-go/lock/postgres/internal/pgerr"
)

// Client opens sessions, and watches for a change of the primary. It is safe for concurrent use.
type Client struct {
	connector      *pgconnect.Connector
	newLivenessKey func(database string) int64
	standby        standby
	watch          *pgconnect.Watch
	resolving      atomic.Bool // watchForPromotion is looking up the hosts
	poolerVerified atomic.Bool // the pooler, if there is one, was found to keep a session for each client
	life           context.Context
	bg             tasks.Group

	mu       sync.Mutex
	sessions []*Session // those that have not ended
	server   string     // the server ID of the last session
}

// NewClient returns a Client whose background work ends with life. newLivenessKey chooses a key for
// a session in the database with that oid.
func NewClient(life context.Context, connector *pgconnect.Connector, newLivenessKey func(database string) int64) *Client {
	c := &Client{connector: connector, newLivenessKey: newLivenessKey, life: life}
	c.standby.client = c
	c.watch = c.newWatch()
	return c
}

// Close waits for the background work, after life has ended. It leaves the sessions open.
func (c *Client) Close() {
	c.bg.Close()
	c.standby.closeIfIdle(0)
}

// Open opens a session, passes it to [Owner.Accept], and starts it. It ends the older sessions on any
// other server.
func (c *Client) Open(ctx context.Context, ttl time.Duration, owner Owner) error {
	older := c.all()
	dial := func(ctx context.Context) (*pending, error) { return c.dial(ctx, ttl, "") }
	s, err := c.connector.Dialer().Hedge(ctx, dial, func(s *pending) { pgconnect.Close(s.pg) })
	if err == nil && s.Server.Pooled {
		s, err = c.configurePooled(ctx, s)
	}
	if err != nil {
		return pgerr.ClassifyLogin(ctx, err)
	}
	if err := owner.Accept(ctx, s.Session, s.pg); err != nil {
		_ = s.conn.Close()
		return err
	}
	hijacked, err := s.pg.Hijack() // reader.go says why
	if err != nil {
		_ = s.conn.Close()
		return pgerr.Classify(err)
	}
	_ = s.conn.SetDeadline(time.Time{})
	s.owner = owner
	s.writer = hijacked.Conn
	s.out = s.newExchange()
	stopUnlessOn(s.Server.ID, older)
	c.add(s.Session)
	go s.readLoop(hijacked.Frontend)
	go s.keepAliveLoop()
	return nil
}

// dial returns a session with the first suitable server, or with the server at onlyAddr if that
// is set. Behind a pooler the session is not configured yet: if the pooler shares its server
// connections, other clients would inherit the settings.
func (c *Client) dial(ctx context.Context, ttl time.Duration, onlyAddr string) (*pending, error) {
	s := &pending{Session: &Session{
		TTL: ttl, client: c, mark: rand.Text(), prepared: make(map[string]bool), sender: make(chan struct{}, 1), done: make(chan struct{}),
	}}
	var refused error
	o := pgconnect.SessionOptions(ttl)
	o.OnlyAddr = onlyAddr
	o.Validate = func(ctx context.Context, to pgconnect.Candidate) error {
		s.pg = to.Conn
		s.Addr = to.Addr
		s.conn = to.Socket
		s.writable = to.Writable
		refused = s.handshake(ctx)
		if refused == nil && !s.Server.Pooled {
			refused = s.configure(ctx)
		}
		return refused
	}
	var dialed time.Time
	o.OnDial = func(string) { dialed = time.Now() }
	_, err := c.connector.Connect(ctx, o)
	if err == nil {
		twoAnswers := time.Since(dialed) / 2 // a login waits for at least four
		s.slowTicks = int(min(twoAnswers, pgconnect.RequestTimeout, ttl/2) / s.tick())
		return s, nil
	}
	unsuitable := errors.Is(err, driver.ErrUnsupported) || errors.Is(err, pgerr.ErrStandby)
	if refused != nil && unsuitable {
		return nil, refused // without pgx's long prefix
	}
	return nil, err
}

// LatestServer returns the server ID of the newest session.
func (c *Client) LatestServer() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.server
}

func (c *Client) add(s *Session) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.sessions = append(c.sessions, s)
	c.server = s.Server.ID
}

func (c *Client) remove(s *Session) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.sessions = slices.DeleteFunc(c.sessions, func(other *Session) bool { return other == s })
}

func (c *Client) all() []*Session {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.sessions)
}
