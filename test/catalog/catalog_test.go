//go:build unix

package catalog

import (
	"cmp"
	"context"
	"errors"
	"net"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/conformance/faultproxy"
)

// A set-up whose clients bypassed their routes would pass every test of a network fault.
func TestDeploy_ClientsUseRoutes_Long(t *testing.T) {
	for _, s := range All() {
		t.Run(s.Name, func(t *testing.T) {
			var proxies []*faultproxy.Proxy
			d := s.Deploy(t, Options{Replicable: true, Route: func(addr string) string {
				p, err := faultproxy.New(addr)
				must(t, err)
				t.Cleanup(p.Close)
				proxies = append(proxies, p)
				_, port, _ := net.SplitHostPort(p.Addr())
				return "localhost:" + port
			}})
			url := cmp.Or(d.FencedURL, d.URL)
			if s.Page == "redlock" {
				url += "&quarantine=off&node_timeout=1s"
			}
			l, err := Named(s.Name).Open(bounded(t), url)
			must(t, err)
			defer l.Close()
			_, err = l.Acquire(bounded(t), "name")
			must(t, err)
			byURL, err := lock.Open(bounded(t), url)
			must(t, err)
			defer byURL.Close()
			if _, err := byURL.TryAcquire(bounded(t), "name"); !errors.Is(err, lock.ErrHeld) {
				t.Fatalf("a held lock, by URL: %v", err)
			}
			switch a := d.Admin.(type) {
			case *Postgres:
				a.Exec(t, a.AddStandby(t, a.Primary), "SET ROLE "+User)
			case *MySQL:
				a.Exec(t, a.AddReplica(t, a.Primary), "SHOW GRANTS FOR "+User)
			}
			if d.Servers == nil {
				return
			}
			for _, p := range proxies {
				p.Close()
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			if _, err := l.TryAcquire(ctx, "other"); err == nil {
				t.Error("got a lock with every route closed")
			}
		})
	}
}
