package redlock

import (
	"sync/atomic"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/auth"

	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/internal/harness/testserver"
)

// tokens is a streaming provider that counts its subscriptions.
type tokens struct {
	current atomic.Value
	open    atomic.Int64
}

func (p *tokens) Subscribe(auth.CredentialsListener) (auth.Credentials, auth.UnsubscribeFunc, error) {
	p.open.Add(1)
	return auth.NewBasicCredentials("app", p.current.Load().(string)), func() error { p.open.Add(-1); return nil }, nil
}

func TestRenew_StreamedCredentialsAndNoNewConnections(t *testing.T) {
	t.Parallel()
	ss, provider := start(t, 1, testserver.RedisOptions{}), new(tokens)
	server := admin(t, ss[0].Addr())
	rotate := func(token string) {
		must(t, server.ACLSetUser(t.Context(), "app", "on", "resetpass", ">"+token, "~*", "&*", "+@all").Err())
		provider.current.Store(token)
	}
	rotate("first")
	ps, via := proxies(t, ss.addrs())
	l := lockerOf(t, goredis.NewClient(&goredis.Options{Addr: via[0], StreamingCredentialsProvider: provider, ConnMaxLifetime: 200 * time.Millisecond}))
	h := tryLock(t, l, "n")
	ps[0].SetMode(faultproxy.Refuse)
	time.Sleep(time.Second) // the connections are past their lifetime
	must(t, h.Confirm(t.Context()))
	rotate("second")
	ps[0].SetMode(faultproxy.Pass)
	ps[0].Cut()
	within(t, 10*time.Second, "a renewal with the new token", func() bool { return h.Confirm(t.Context()) == nil })
	must(t, l.Close())
	within(t, 10*time.Second, "all subscriptions end", func() bool { return provider.open.Load() == 0 })
}
