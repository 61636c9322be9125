package mongodb

import (
	"cmp"
	"context"
	"crypto/fips140"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/event"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"
	"go.mongodb.org/mongo-driver/v2/mongo/readpref"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/base/await"
	"github.com/interlock-go/lock/internal/base/backoff"
	"github.com/interlock-go/lock/internal/storekit/dialer"
)

const (
	// These two apply unless the URL has others. The driver closes all connections once a heartbeat is
	// late by connectTimeout, so that covers the stalls which locks survive. Their sum is below the TTL.
	connectTimeout    = lock.DefaultTTL / 2
	heartbeatInterval = 5 * time.Second

	// The driver closes connections that are unused for maxIdleTime. keepOneConn exempts one.
	maxIdleTime  = 15 * time.Second
	keepInterval = 10 * time.Second

	pingTimeout  = 2 * time.Second
	closeTimeout = 250 * time.Millisecond
)

// conn is a client. For the user's own, the other fields are zero.
type conn struct {
	client *mongo.Client
	direct bool // it does not follow an election
	dialer *dialer.Dialer
	probe  func(ctx context.Context, name string) error
	stop   context.CancelFunc // ends keepOneConn

	unreachable context.Context // ends, with the cause, if the first check of every server has failed
	pinging     atomic.Bool

	answers, overdue atomic.Int64 // counts of commands: see withGrace
}

type dialFunc dialer.DialFunc

func (f dialFunc) DialContext(ctx context.Context, network, addr string) (net.Conn, error) {
	return f(ctx, network, addr)
}

func connect(o *options.ClientOptions) (c *conn, err error) {
	c = &conn{direct: o.Direct != nil && *o.Direct}
	o.ConnectTimeout = cmp.Or(o.ConnectTimeout, new(connectTimeout))
	o.HeartbeatInterval = cmp.Or(o.HeartbeatInterval, new(heartbeatInterval))
	o.MaxConnIdleTime = cmp.Or(o.MaxConnIdleTime, new(maxIdleTime))
	if err := avoidSHA1Login(o.Auth); err != nil {
		return nil, err
	}
	c.probe = func(ctx context.Context, name string) error {
		return probeServer(ctx, o, c.dialer.ForAttempt(ctx), name)
	}
	c.dialer = dialer.New(dialer.Config{Probe: c.probe})
	if c.client, err = newClient(o.SetDialer(dialFunc(c.dialer.Dial)).SetServerMonitor(c.monitor(o))); err != nil {
		c.dialer.Close()
		if _, lookup := errors.AsType[*net.DNSError](err); lookup { // the driver reads the SRV records again
			return nil, fmt.Errorf("%w: %w", lock.ErrUnavailable, err)
		}
		return nil, fmt.Errorf("%w: %w", lock.ErrInvalid, err)
	}
	var life context.Context
	life, c.stop = context.WithCancel(context.Background())
	go c.keepOneConn(life)
	return c, nil
}

// keepOneConn keeps the connection that was used last in use. It outlasts trouble with new ones.
func (c *conn) keepOneConn(life context.Context) {
	for backoff.Sleep(life, keepInterval) {
		ctx, cancel := context.WithTimeout(life, commandGrace)
		_ = c.client.Ping(ctx, readpref.Primary()) // the next command reports any fault
		cancel()
	}
}

// CheckConns implements [lease.ConnChecker].
func (c *conn) CheckConns() {
	if c.dialer != nil {
		c.dialer.CloseDead(c.probe)
	}
}

// avoidSHA1Login keeps the driver from SCRAM-SHA-1 in strict FIPS mode, where it would panic on a
// goroutine of the driver. That is its choice for a user whom the server does not know, too.
func avoidSHA1Login(login *options.Credential) error {
	switch {
	case login == nil || !fips140.Enforced():
	case login.AuthMechanism == "":
		login.AuthMechanism = "SCRAM-SHA-256"
	case strings.EqualFold(login.AuthMechanism, "SCRAM-SHA-1"):
		return fmt.Errorf("%w: URL: this authMechanism needs SHA-1, which FIPS 140-only mode forbids: use SCRAM-SHA-256", lock.ErrInvalid)
	}
	return nil
}

// newClient is mongo.Connect. To check a certificate for revocation, the driver names its issuer by
// SHA-1, so its goroutines must then be exempt from strict FIPS mode. TLS keeps its FIPS restrictions.
func newClient(o *options.ClientOptions) (client *mongo.Client, err error) {
	if o.TLSConfig == nil {
		return mongo.Connect(o)
	}
	fips140.WithoutEnforcement(func() { client, err = mongo.Connect(o) })
	return client, err
}

// probeServer logs in to one server on a new connection.
func probeServer(ctx context.Context, o *options.ClientOptions, dial dialFunc, name string) error {
	one := options.Client().SetHosts([]string{name}).SetServerMonitoringMode(options.ServerMonitoringModePoll)
	one.Dialer, one.Auth, one.TLSConfig, one.LoadBalanced = dial, o.Auth, o.TLSConfig, o.LoadBalanced
	one.DisableOCSPEndpointCheck, one.DisableCertificateRevocationCheck = o.DisableOCSPEndpointCheck, o.DisableCertificateRevocationCheck
	client, err := newClient(one.SetDirect(o.LoadBalanced == nil || !*o.LoadBalanced))
	if err != nil {
		return err
	}
	defer disconnect(client)
	return client.Ping(ctx, readpref.Nearest())
}

// monitor sets c.unreachable. The driver itself would wait for 30 s, and hide the cause in a text.
func (c *conn) monitor(o *options.ClientOptions) *event.ServerMonitor {
	var giveUp context.CancelCauseFunc
	c.unreachable, giveUp = context.WithCancelCause(context.Background())
	var mu sync.Mutex
	failed := make(map[string]bool)
	var failures []error
	var reached bool
	note := func(connection string, err error) {
		mu.Lock()
		defer mu.Unlock()
		addr, _, _ := strings.Cut(connection, "[-")
		if reached = reached || err == nil; reached || failed[addr] {
			return
		}
		if errors.Is(err, context.Canceled) { // after a failed read the driver cancels its handshake, and may report only that
			err = io.EOF
		}
		if err = fmt.Errorf("%s: %w", addr, err); errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) {
			err = fmt.Errorf("%w (check that tls in the URL fits the server, and that it is below maxIncomingConnections)", err)
		}
		failures = append(failures, err)
		if failed[addr] = true; len(failed) == len(o.Hosts) {
			giveUp(unreachableError(failures))
		}
	}
	return &event.ServerMonitor{
		ServerHeartbeatFailed: func(e *event.ServerHeartbeatFailedEvent) { note(e.ConnectionID, e.Failure) },
		ServerHeartbeatSucceeded: func(e *event.ServerHeartbeatSucceededEvent) {
			var err error
			if o.ReplicaSet != nil && *o.ReplicaSet != e.Reply.SetName && e.Reply.Kind != "RSGhost" { // a ghost does not know its set yet
				err = fmt.Errorf("%w: the server's replica set is %q, not %q: correct or remove replicaSet in the URL", lock.ErrRefused, e.Reply.SetName, *o.ReplicaSet)
			}
			note(e.ConnectionID, err)
		},
	}
}

// firstCall makes a call that fails at once if no server of the URL can be reached.
func (c *conn) firstCall(ctx context.Context, call func(context.Context) (bson.Raw, error)) (bson.Raw, error) {
	if c.unreachable == nil {
		return call(ctx)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(c.unreachable, cancel)()
	reply, err := call(ctx)
	if errors.Is(err, context.Canceled) && c.unreachable.Err() != nil {
		err = context.Cause(c.unreachable)
	}
	return reply, err
}

// checkSilence follows a timeout. It replaces the connections only if neither a ping nor a command
// is answered meanwhile: the call may have waited for one document, for a majority, or for a slow server.
func (c *conn) checkSilence() {
	if c.dialer == nil || c.pinging.Swap(true) {
		return
	}
	go func() {
		defer c.pinging.Store(false)
		ctx, cancel := context.WithTimeout(context.Background(), pingTimeout)
		defer cancel()
		answers := c.answers.Load()
		if mongo.IsTimeout(c.client.Ping(ctx, readpref.Primary())) && c.answers.Load() == answers {
			c.dialer.Replace("")
			c.CheckConns() // the new connection of Replace may be dead too
		}
	}()
}

func (c *conn) Close() error {
	if c.dialer != nil {
		c.stop()
		c.dialer.Close()
		disconnect(c.client)
	}
	return nil
}

// disconnect gives the driver no deadline, until which it would spin while a call hangs.
func disconnect(client *mongo.Client) {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	defer time.AfterFunc(closeTimeout, cancel).Stop()
	_ = await.Err(ctx, func() error { return client.Disconnect(ctx) })
}
