package redlock

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock/conformance"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/internal/harness/testserver"
)

func TestConformance(t *testing.T) { conforms(t, 5, "none") }

func TestConformanceWithTokens_Long(t *testing.T) { conforms(t, 3, "counter") }

func TestConformanceOneServer_Long(t *testing.T) {
	conforms(t, 1, "counter", "SmallestPool", "Pause", "Restart")
}

// conforms runs the suite, which can put its proxy before only one server. A client behind the proxy
// reaches a bare majority, so that this server decides each of its quorums.
func conforms(t *testing.T, servers int, fencing string, without ...string) {
	var unreachable []string
	conformance.Run(t, conformance.Subject{
		Maintenance: true,
		Start: func(context.Context) (*conformance.Server, error) {
			server := startForConformance(t, servers, fencing)
			addrs, _ := splitURL(server.URL)
			for _, addr := range addrs[servers/2+1:] {
				p, err := faultproxy.New(addr)
				if err != nil {
					return nil, err
				}
				t.Cleanup(p.Close)
				p.SetMode(faultproxy.Refuse)
				unreachable = append(unreachable, p.Addr())
			}
			return server, nil
		},
		SmallestPool: func(url string) string { return url + "&pool_size=1" },
		WithAddr: func(url, addr string) (string, error) {
			addrs, query := splitURL(url)
			return defaultURL(slices.Concat([]string{addr}, addrs[1:servers/2+1], unreachable)) + "?" + query, nil
		},
		ServerAddr: func(url string) (string, error) {
			addrs, _ := splitURL(url)
			return addrs[0], nil
		},
		Without: without,
	})
}

func splitURL(url string) (addrs []string, query string) {
	hosts, query, _ := strings.Cut(strings.TrimPrefix(url, "redlock://"), "?")
	return strings.Split(hosts, ","), query
}

func startForConformance(t *testing.T, n int, fencing string) *conformance.Server {
	ss := start(t, n, testserver.RedisOptions{})
	var admins []*goredis.Client
	for _, addr := range ss.addrs() {
		admins = append(admins, admin(t, addr))
	}
	each := func(do func(*goredis.Client) error) error {
		var errs []error
		for _, c := range admins {
			errs = append(errs, do(c))
		}
		return errors.Join(errs...)
	}
	return &conformance.Server{
		URL:     defaultURL(ss.addrs()) + "?max_ttl=10m&quarantine=off&fencing=" + fencing,
		Pause:   func() error { return ss.each((*testserver.Redis).Pause) },
		Resume:  func() error { return ss.each((*testserver.Redis).Resume) },
		Kill:    func() error { return ss.each((*testserver.Redis).Kill) },
		Restart: func() error { return ss.each((*testserver.Redis).Restart) },
		Login: func(ctx context.Context, user, password string) error {
			return each(func(c *goredis.Client) error {
				return c.Do(ctx, "ACL", "SETUSER", user, "reset", "on", ">"+password, "~*", "&*", "+@all").Err()
			})
		},
		Steal: func(ctx context.Context, name string) error {
			return each(func(c *goredis.Client) error { return c.Del(ctx, "interlock:{"+name+"}").Err() })
		},
		Residue: func(ctx context.Context, name string) ([]string, error) { return residue(ctx, ss.addrs(), name) },
	}
}
