package redisconn

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"slices"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"

	"github.com/interlock-go/lock/internal/storekit/checkup"
	"github.com/interlock-go/lock/internal/storekit/dialer"
)

// conn is one connection of a Pool, with a go-redis client that speaks the protocol on it and
// never dials.
type conn struct {
	raw     net.Conn
	opened  time.Time
	runID   string // of the server; "" if INFO does not tell
	silence silence
	client  *goredis.Client
	socket  *socket
	hooks   int       // how many of the user's hooks client has
	used    time.Time // of the last reply
	refused bool      // the server could not serve the last request
}

// ErrReplica says that a new connection has reached a replica.
var ErrReplica = fmt.Errorf("the %w", checkup.ErrReplica)

// loginChecks says what a new connection must prove. All checks share one round trip.
type loginChecks struct {
	eviction bool // the server evicts no keys
	serves   bool // it runs scripts now
	master   bool // with serves: it is no replica
	rights   bool // with serves: the user may run scripts
}

// login logs in on raw, with the user's callbacks, which may ignore ctx. If that fails, it closes raw.
func login(ctx context.Context, raw net.Conn, o goredis.Options, checks loginChecks) (*conn, error) {
	c := &conn{raw: raw, opened: time.Now()}
	c.socket = newSocket(ctx, raw, &c.silence)
	c.socket.patient = isPatient(ctx)
	defer func() { c.socket.patient = false }()
	defer context.AfterFunc(ctx, c.interrupt)()
	o.Dialer = c.socket.dial
	onConnect := o.OnConnect
	ready := false
	o.OnConnect = func(ctx context.Context, cn *goredis.Conn) (err error) {
		if onConnect != nil {
			err = onConnect(ctx, cn)
		}
		ready = err == nil
		return err
	}
	c.client = goredis.NewClient(&o)
	// go-redis logs in before its first command, even if the user may not run that command.
	server := goredis.NewStringCmd(ctx, "info", "server")
	memory := goredis.NewStringCmd(ctx, "info", "memory")
	hello := goredis.NewMapStringInterfaceCmd(ctx, "hello")
	script := goredis.NewCmd(ctx, "eval", "return 1", 0)
	cmds := []goredis.Cmder{server}
	if checks.eviction {
		cmds = append(cmds, memory)
	}
	if checks.serves {
		cmds = append(cmds, hello, script)
	}
	switch err := c.pipeline(ctx, cmds); {
	case c.socket.rejection != nil: // go-redis takes it for a server without HELLO
		return c.unless(c.socket.rejection)
	case !ready || c.socket.closed.Load() || isReply(err, "NOAUTH"):
		return c.unless(cmp.Or(err, net.ErrClosed))
	case checks.master && hello.Val()["role"] == "replica":
		return c.unless(ErrReplica)
	}
	if err := script.Err(); err != nil {
		unavailable := !Answered(err) || turnedAway(err)
		lacksRights := checks.rights && isReply(err, "NOPERM")
		if unavailable || lacksRights {
			return c.unless(err)
		}
	}
	c.runID = InfoField(server.Val(), "run_id")
	c.used = time.Now()
	return c.unless(CheckEviction(memory.Val()))
}

// unless returns c if err is nil, and otherwise closes it.
func (c *conn) unless(err error) (*conn, error) {
	if err != nil {
		c.close()
		return nil, err
	}
	return c, nil
}

func (c *conn) pipeline(ctx context.Context, cmds []goredis.Cmder) error {
	_, err := c.client.Pipelined(ctx, func(p goredis.Pipeliner) error { return p.BatchProcess(ctx, cmds...) })
	return err
}

// resume waits for the late replies, and reports whether c can be used again. go-redis has given the
// connection up, so it gets a new client. The connection is still logged in, and the password may
// no longer be valid, so that client has no login, and the socket itself answers its greeting.
func (c *conn) resume(o goredis.Options) bool {
	if !c.socket.drain() {
		return false
	}
	_ = c.client.Close()
	c.socket = newSocket(context.Background(), c.raw, &c.silence)
	o.Dialer = c.socket.dial
	o.OnConnect = nil
	o.CredentialsProvider = nil
	o.CredentialsProviderContext = nil
	o.Username = ""
	o.Password = ""
	o.ClientName = ""
	o.DB = 0
	c.client = goredis.NewClient(&o)
	c.hooks = 0
	c.used = time.Now()
	c.socket.offline = true
	_ = c.client.Ping(context.Background()) // if a Limiter rejects it, the server gets the greeting later
	c.socket.offline = false
	return !c.socket.closed.Load()
}

func dialWithHooks(ctx context.Context, o *goredis.Options, hooks []goredis.Hook) (net.Conn, error) {
	dial := goredis.DialHook(o.Dialer)
	for _, hook := range slices.Backward(hooks) {
		if wrapped := hook.DialHook(dial); wrapped != nil {
			dial = wrapped
		}
	}
	if o.DialTimeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, o.DialTimeout)
		defer cancel()
	}
	return checked(dial(ctx, o.Network, o.Addr))
}

// commandHook is a user's hook without its DialHook, which has run already.
type commandHook struct{ goredis.Hook }

func (commandHook) DialHook(next goredis.DialHook) goredis.DialHook { return next }

// isOpen reports whether an idle connection can take a request: the server or a proxy may have
// closed it. A connection that was just used skips the system call.
func (c *conn) isOpen() bool {
	idle := time.Since(c.used)
	raw := c.raw
	if idle < time.Millisecond {
		return true
	}
	if readable, ok := peek(raw); ok {
		return !readable
	}
	if idle < time.Second {
		return true
	}
	if raw.SetReadDeadline(time.Now().Add(time.Millisecond)) != nil {
		return false
	}
	_, err := raw.Read(make([]byte, 1))
	return TimedOut(err)
}

// suspect is the Silent of the connpool.Pool. It is called while c is in use.
func (c *conn) suspect(replaced bool) {
	dialer.Avoid(c.raw)
	c.silence.dead.Store(replaced)
}

// interrupt ends any read or write. It may be called while c is in use.
func (c *conn) interrupt() { _ = c.raw.Close() }

func (c *conn) close() {
	_ = c.client.Close()
	c.interrupt()
}

// Lean returns the options for a client of our own to the server of a user's client. It sends
// each request once, obeys deadlines, and has one pool. It accepts no push notifications, so it
// has no client-side cache.
func Lean(theirs *goredis.Options) goredis.Options {
	o := *theirs
	o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
		return checked(theirs.Dialer(ctx, network, addr))
	}
	o.MaxRetries = -1
	o.DialerRetries = 1
	o.ContextTimeoutEnabled = true
	o.Protocol = 2
	o.DisableIdentity = true
	o.PipelinePoolSize = -1
	o.MaintNotificationsConfig = &maintnotifications.Config{Mode: maintnotifications.ModeDisabled}
	o.ClientSideCache = nil
	o.ClientSideCacheConfig = nil
	return o
}
