package redis

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// An address that leads to something else is an error at the opening that says
// what is there and what to write.
func TestMisdirected(t *testing.T) {
	t.Parallel()
	s := testserver.NeedRedisSentinels(t, 0, 1)
	sentinel := s.Addrs()[0]
	tls := testserver.NeedRedis(t, testserver.RedisOptions{TLS: true})
	plain := startServer(t)
	replica := testserver.NeedRedis(t, testserver.RedisOptions{ReplicaOf: plain.Redis}) // which no Sentinel can promote
	closed := testserver.NeedRedisSentinels(t, 0, 1)
	must(t, adminOf(t, closed.Sentinels[0]).Do(t.Context(), "acl", "setuser", "default", "resetpass", ">pw").Err())
	for _, c := range []struct {
		what, url string
		says      []string
	}{
		{"a Sentinel for a server", "redis://" + sentinel, []string{"is a Sentinel", "parameter sentinel=NAME"}},
		{"a Sentinel for a Cluster", "redis://" + sentinel + "?cluster=true", []string{"is a Sentinel", "parameter sentinel=NAME"}},
		{"a server for a Sentinel", "redis://" + plain.Addr() + "?sentinel=main", []string{"not a Sentinel", "26379"}},
		{"a server for a Cluster", "redis://" + plain.Addr() + "?cluster=true", []string{"not a Cluster"}},
		{"a replica", replica.URL(), []string{"is a replica", "master"}},
		{"a Sentinel with a password", "redis://" + closed.Addrs()[0] + "?sentinel=main", []string{"sentinel_password"}},
		{"a Sentinel with another password", "redis://" + closed.Addrs()[0] + "?sentinel=main&sentinel_password=S3CR3T", []string{"sentinel_password"}},
		{"TLS to a server without", "rediss://" + plain.Addr(), []string{"TLS", "redis://"}},
		{"no TLS to a server with", "redis://" + tls.Addr(), []string{"TLS", "rediss://"}},
		{"no TLS to a server with, as a Cluster", "redis://" + tls.Addr() + "?cluster=true", []string{"TLS", "rediss://"}},
	} {
		t.Run(c.what, func(t *testing.T) {
			b, err := lock.OpenBackend(t.Context(), c.url)
			if err == nil {
				b.Close()
				t.Fatal("it was opened")
			}
			t.Log(err)
			for _, words := range append(c.says, "127.0.0.1:") {
				if !strings.Contains(err.Error(), words) {
					t.Errorf("the error does not say %q", words)
				}
			}
			if strings.Contains(err.Error(), "Redis 6 or newer") || strings.Contains(err.Error(), "S3CR3T") || errors.Is(err, lock.ErrHeld) {
				t.Error("the error is untrue, or shows a secret")
			}
		})
	}
}

// A wrapped client uses its own connections, so only the handshake checks the server.
func TestNew_WrappedClientOfAnUnsafeServer_IsRefused(t *testing.T) {
	t.Parallel()
	ctx, evicting := expect.Context(t), startServer(t, "--maxmemory-policy", "allkeys-lru")
	replica := adminOf(t, testserver.NeedRedis(t, testserver.RedisOptions{ReplicaOf: evicting.Redis}))
	must(t, replica.Do(ctx, "acl", "setuser", "default", "-info").Err())
	for want, client := range map[string]*goredis.Client{"allkeys-lru": evicting.admin(), "is a replica": replica} {
		s, err := NewBackend(ctx, struct{ goredis.UniversalClient }{client}, Options{AllowEviction: client == replica, Replicas: -1})
		if err == nil {
			s.Close()
		}
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want an error with %q", err, want)
		}
	}
}

func TestAcquire_NewConnectionFindsEviction_OldConnectionGrantsNothing(t *testing.T) {
	t.Parallel()
	srv := startServer(t)
	ctx, s := expect.Context(t), openStore(t, srv.url(""))
	s.lock(t, "before")
	must(t, srv.admin().ConfigSet(ctx, "maxmemory-policy", "allkeys-lru").Err())
	within(t, 20*time.Second, "a new connection to be refused", func() bool {
		var busy sync.WaitGroup
		for range 4 {
			busy.Go(func() { s.conn.Redis.Do(ctx, "blpop", "empty", "0.05") })
		}
		busy.Wait()
		return s.conn.Refusal("") != nil
	})
	if err := s.claim("n").Take(ctx); !errors.Is(err, driver.ErrUnsupported) {
		t.Errorf("got %v, want ErrUnsupported", err)
	}
}
