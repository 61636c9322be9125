package redisfence

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/fence"
	"github.com/interlock-go/lock/internal/harness/testserver"
)

var increment = New(`return redis.call('INCR', KEYS[1])`)

// deaf is a connection that loses the answer to a script, and calls a function before the client
// notices. It spares other commands, since a ClusterClient reloads its slots in the background.
type deaf struct {
	net.Conn
	lose      *atomic.Pointer[func()]
	meanwhile *func() // set once the connection is to break
}

func (d *deaf) Write(p []byte) (int, error) {
	if bytes.Contains(p, []byte("evalsha")) {
		d.meanwhile = d.lose.Swap(nil)
	}
	return d.Conn.Write(p)
}

func (d *deaf) Read(p []byte) (int, error) {
	n, err := d.Conn.Read(p)
	if d.meanwhile == nil {
		return n, err
	}
	if err == nil {
		(*d.meanwhile)()
		_ = d.Close()
	}
	return 0, io.EOF
}

// tenant is a wrapper that changes the keys of scripts.
type tenant struct{ goredis.UniversalClient }

func tenantKeys(keys []string) (changed []string) {
	for _, key := range keys {
		changed = append(changed, key+":tenant")
	}
	return changed
}

func (c tenant) Eval(ctx context.Context, script string, keys []string, args ...any) *goredis.Cmd {
	return c.UniversalClient.Eval(ctx, script, tenantKeys(keys), args...)
}

func (c tenant) EvalSha(ctx context.Context, digest string, keys []string, args ...any) *goredis.Cmd {
	return c.UniversalClient.EvalSha(ctx, digest, tenantKeys(keys), args...)
}

func TestRun_AnswerIsLost_RunsOnceAndIsUnconfirmed(t *testing.T) {
	t.Parallel()
	var lose atomic.Pointer[func()]
	dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, addr)
		return &deaf{Conn: conn, lose: &lose}, err
	}
	server, nodes := testserver.NeedRedis(t, testserver.RedisOptions{Own: true}).Addr(), testserver.NeedRedisCluster(t, 3).Addrs()
	single := goredis.NewClient(&goredis.Options{Addr: server, Dialer: dial})
	cluster := goredis.NewClusterClient(&goredis.ClusterOptions{Addrs: nodes, Dialer: dial})
	for name, c := range map[string]struct {
		client goredis.UniversalClient
		suffix string
	}{
		"single":           {client: single},
		"cluster":          {client: cluster},
		"retrying cluster": {client: goredis.NewClusterClient(&goredis.ClusterOptions{Addrs: nodes, MaxRetries: 3, Dialer: dial})},
		"wrapped single":   {tenant{single}, ":tenant"},
		"wrapped cluster":  {tenant{cluster}, ":tenant"},
	} {
		t.Cleanup(func() { _ = c.client.Close() })
		ctx, key := t.Context(), "{"+name+"}"
		must(t, increment.Run(ctx, c.client, key, 1, []string{key}).Err())
		lose.Store(new(func() {}))
		if err := increment.Run(ctx, c.client, key, 1, []string{key}).Err(); !errors.Is(err, fence.ErrUnconfirmed) {
			t.Errorf("%s: a script whose answer was lost: %v", name, err)
		}
		if n, err := c.client.Get(ctx, key+c.suffix).Int(); n != 2 {
			t.Errorf("%s: two sales were written as %d, %v", name, n, err)
		}

		// A second copy would be stale, although the first was written.
		must(t, Set(ctx, c.client, key, 1, key, "first"))
		lose.Store(new(func() { must(t, Raise(ctx, c.client, key, 2)) }))
		if err := Set(ctx, c.client, key, 1, key, "second"); !errors.Is(err, fence.ErrUnconfirmed) || errors.Is(err, fence.ErrStale) {
			t.Errorf("%s: a Set whose answer was lost before the next holder came: %v", name, err)
		}
	}
}

func connect(t *testing.T, o *goredis.Options) *goredis.Client {
	c := goredis.NewClient(o)
	t.Cleanup(func() { _ = c.Close() })
	return c
}

func TestRun_NothingWasSent_RetriesAndIsNotUnconfirmed(t *testing.T) {
	t.Parallel()
	s := testserver.NeedRedis(t, testserver.RedisOptions{Own: true})
	var refusals atomic.Int32
	dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
		if refusals.Add(-1) >= 0 {
			return nil, &net.OpError{Op: "dial", Err: errors.New("connection refused")}
		}
		return new(net.Dialer).DialContext(ctx, network, addr)
	}
	for n, succeeds := range map[int32]bool{2: true, 100: false} {
		refusals.Store(n)
		err := Set(t.Context(), connect(t, &goredis.Options{Addr: s.Addr(), Dialer: dial, DialerRetries: 1}), "r", 1, "k", "v")
		if (err == nil) != succeeds || errors.Is(err, fence.ErrUnconfirmed) {
			t.Errorf("after %d refused connections: %v", n, err)
		}
	}
}

func TestRun_ServerClosedIdleConnection_Succeeds(t *testing.T) {
	t.Parallel()
	for _, useTLS := range []bool{false, true} {
		s := testserver.NeedRedis(t, testserver.RedisOptions{Own: true, TLS: useTLS})
		o := goredis.Options{Addr: s.Addr()}
		if useTLS {
			config, err := s.Certs().Client()
			must(t, err)
			o.TLSConfig = config
		}
		ctx, c, admin := t.Context(), connect(t, new(o)), connect(t, new(o))
		must(t, increment.Run(ctx, c, "r", 1, []string{"k"}).Err())
		must(t, admin.ClientKillByFilter(ctx, "TYPE", "normal").Err())
		time.Sleep(1100 * time.Millisecond)
		if n, err := increment.Run(ctx, c, "r", 1, []string{"k"}).Int(); n != 2 {
			t.Errorf("TLS %v: got %d, %v", useTLS, n, err)
		}
	}
}

func TestRun_ScriptFails_IsUnconfirmedUnlessItReturnsTheError(t *testing.T) {
	t.Parallel()
	c := connect(t, &goredis.Options{Addr: testserver.NeedRedis(t, testserver.RedisOptions{Own: true}).Addr()})
	for source, want := range map[string]bool{
		`redis.call('SET', KEYS[1], 'text'); return redis.call('INCR', KEYS[1])`: true,
		`redis.call('SET', KEYS[1], 'text'); error('sold out')`:                  true,
		`return redis.error_reply('ERR sold out')`:                               false,
	} {
		err := New(source).Run(t.Context(), c, "r", 1, []string{"k"}).Err()
		if _, isReply := errors.AsType[goredis.Error](err); !isReply || errors.Is(err, fence.ErrUnconfirmed) != want {
			t.Errorf("%s: got %v, want the server's reply, and ErrUnconfirmed: %v", source, err, want)
		}
	}
	if err := New(`return nil`).Run(t.Context(), c, "r", 1, nil).Err(); err != goredis.Nil { //nolint:errorlint // as users of go-redis test it
		t.Errorf("an empty answer: got %v", err)
	}
}

func TestSet_TokenMayHaveBeenEvicted_IsRefused(t *testing.T) {
	t.Parallel()
	s := testserver.NeedRedis(t, testserver.RedisOptions{Own: true})
	ctx, c := t.Context(), connect(t, &goredis.Options{Addr: s.Addr()})
	must(t, c.ConfigSet(ctx, "maxmemory-policy", "volatile-lru").Err())
	must(t, Set(ctx, c, "r", 6, "k", "new"))
	must(t, c.ConfigSet(ctx, "maxmemory-policy", "allkeys-lru").Err())
	must(t, c.Del(ctx, keyOf("r")).Err())
	if err := Set(ctx, c, "r", 5, "k", "stale"); !errors.Is(err, lock.ErrUnsupported) || c.Get(ctx, "k").Val() != "new" {
		t.Errorf("a stale write without the token: %v", err)
	}

	must(t, c.Do(ctx, "ACL", "SETUSER", "app", "on", ">pw", "~*", "+@all", "-@dangerous").Err())
	app := connect(t, &goredis.Options{Addr: s.Addr(), Username: "app", Password: "pw"})
	if err := Set(ctx, app, "r", 5, "k", "stale"); !errors.Is(err, lock.ErrRefused) || !strings.Contains(err.Error(), "+info") {
		t.Errorf("a user without INFO: %v", err)
	}
	must(t, c.Do(ctx, "ACL", "SETUSER", "app", "+info").Err())
	must(t, c.ConfigSet(ctx, "maxmemory-policy", "noeviction").Err())
	must(t, Set(ctx, app, "r", 7, "k", "newer"))
}

func TestSet_ServerHasNoInfo_Succeeds(t *testing.T) {
	t.Parallel()
	s := testserver.NeedRedis(t, testserver.RedisOptions{Args: []string{"--rename-command", "INFO", "hidden"}})
	must(t, Set(t.Context(), connect(t, &goredis.Options{Addr: s.Addr()}), "r", 1, "k", "v"))
}

// proxied is a connection to a proxy that loses the answer to a script, and sends its own reply.
type proxied struct {
	net.Conn
	reply   string
	replace bool
}

func (p *proxied) Write(b []byte) (int, error) {
	p.replace = bytes.Contains(b, []byte("eval"))
	return p.Conn.Write(b)
}

func (p *proxied) Read(b []byte) (int, error) {
	n, err := p.Conn.Read(b)
	if p.replace && err == nil && !bytes.HasPrefix(b, []byte("-NOSCRIPT")) {
		n = copy(b, "-"+p.reply+"\r\n")
	}
	return n, err
}

func TestRun_UnknownErrorReply_IsUnconfirmed(t *testing.T) {
	t.Parallel()
	addr := testserver.NeedRedis(t, testserver.RedisOptions{Own: true}).Addr()
	for _, reply := range []string{"ERR handle response, backend conn reset", "ERR internal error", "Connection lost"} {
		c := connect(t, &goredis.Options{Addr: addr, Dialer: func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := new(net.Dialer).DialContext(ctx, network, addr)
			return &proxied{Conn: conn, reply: reply}, err
		}})
		for _, client := range []goredis.Scripter{c, tenant{c}} {
			for _, err := range []error{increment.Run(t.Context(), client, "r", 1, []string{"n"}).Err(), Set(t.Context(), client, "r", 1, "k", "v")} {
				if !errors.Is(err, fence.ErrUnconfirmed) {
					t.Errorf("got %v, want ErrUnconfirmed", err)
				}
			}
		}
		// A script's own reply is the same with and without the fence.
		source := "return redis.error_reply('" + reply + "')"
		direct := connect(t, &goredis.Options{Addr: addr})
		if got, want := New(source).Run(t.Context(), direct, "r", 1, nil).Err(), direct.Eval(t.Context(), source, nil).Err(); got.Error() != want.Error() {
			t.Errorf("got %v, want %v", got, want)
		}
	}
}
