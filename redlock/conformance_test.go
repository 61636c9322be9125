package redlock

import (
	"context"
	"errors"
	"strings"
	"testing"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock/conformance"
	"github.com/interlock-go/lock/internal/harness/testserver"
)

// The suite can stop five servers.
func TestConformance(t *testing.T) { conforms(t, 5, "none", "Network") }

func TestConformanceWithTokens_Long(t *testing.T) { conforms(t, 3, "counter", "Network") }

// It can put its proxy before only one.
func TestConformanceOneServer_Long(t *testing.T) {
	conforms(t, 1, "counter", "SmallestPool", "Pause", "Restart")
}

func conforms(t *testing.T, servers int, fencing string, without ...string) {
	conformance.Run(t, conformance.Subject{
		Maintenance: true,
		Start: func(context.Context) (*conformance.Server, error) {
			return startForConformance(t, servers, fencing), nil
		},
		SmallestPool: func(url string) string { return url + "&pool_size=1" },
		WithAddr: func(url, addr string) (string, error) {
			_, params, _ := strings.Cut(url, "?")
			return "redlock://" + addr + "?" + params, nil
		},
		ServerAddr: func(url string) (string, error) {
			hosts, _, _ := strings.Cut(strings.TrimPrefix(url, "redlock://"), "?")
			return hosts, nil
		},
		Without: without,
	})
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
