package transport

import (
	"context"
	"net"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/stores/redisconn"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

var must = expect.OK

func testOptions() Options {
	return Options{Keyspace: redisconn.Keyspace{Prefix: "test:"}, Channels: "test:wake:", ReplicaTimeout: time.Second}
}

// wrappedConn is a connection whose type the Client does not know.
type wrappedConn struct{ net.Conn }

func TestWrap_FailoverClientWithATunnel_DialerIsNotBypassed(t *testing.T) {
	t.Parallel()
	s := testserver.NeedRedisSentinels(t, 0, 1)
	tunnel, err := faultproxy.New(s.Master.Addr())
	must(t, err)
	defer tunnel.Close()
	for name, dial := range map[string]func(context.Context, string, string) (net.Conn, error){
		"a type of its own": func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := new(net.Dialer).DialContext(ctx, network, addr)
			if err != nil {
				return nil, err
			}
			return wrappedConn{conn}, nil
		},
		"another port": func(ctx context.Context, network, addr string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, strings.Replace(addr, s.Master.Addr(), tunnel.Addr(), 1))
		},
	} {
		client := goredis.NewFailoverClient(&goredis.FailoverOptions{MasterName: testserver.SentinelMaster, SentinelAddrs: s.Addrs(), Dialer: dial})
		t.Cleanup(func() { client.Close() })
		c, err := Wrap(expect.Context(t), client, testOptions())
		must(t, err)
		if c.replicas.unlisted != nil {
			t.Errorf("%s: the Client would dial the replicas by itself", name)
		}
		must(t, c.Close())
	}
}

func TestDial_FrozenSentinel_AsksAnother(t *testing.T) {
	t.Parallel()
	s := testserver.NeedRedisSentinels(t, 1, 2)
	c, err := Dial(expect.Context(t), &Address{Addrs: s.Addrs(), Master: testserver.SentinelMaster}, testOptions())
	must(t, err)
	defer c.Close()
	for _, frozen := range s.Sentinels {
		must(t, frozen.Pause())
		expect.Within(t, 30*time.Second, "the other Sentinel to answer", func() bool { return c.replicas.sentinels.Check(t.Context()) == nil })
		must(t, frozen.Resume())
	}
}
