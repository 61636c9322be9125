//go:build unix

package catalog

import (
	"context"
	"testing"
	"time"

	"github.com/interlock-go/lock/internal/harness/faultproxy"
)

// A client that learned a server's own address from another would pass every test of a network fault.
func TestDeploy_RedisAnnouncesRoutes_Long(t *testing.T) {
	for _, name := range []string{"redis-sentinel", "redis-cluster"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var proxies []*faultproxy.Proxy
			d := Named(name).Deploy(t, Options{Route: func(addr string) string {
				p, err := faultproxy.New(addr)
				must(t, err)
				t.Cleanup(p.Close)
				proxies = append(proxies, p)
				return p.Addr()
			}})
			l, err := d.Open(bounded(t), d.FencedURL)
			must(t, err)
			defer l.Close()
			h, err := l.Acquire(bounded(t), "name")
			must(t, err)
			must(t, h.Release(bounded(t)))
			for _, p := range proxies {
				p.Close()
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			if _, err := l.TryAcquire(ctx, "name"); err == nil {
				t.Error("got a lock with every route closed")
			}
		})
	}
}
