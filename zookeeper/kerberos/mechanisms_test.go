package kerberos

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/go-zookeeper/zk"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/conformance"
	"github.com/interlock-go/lock/internal/base/escape"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/zookeeper"
	"github.com/interlock-go/lock/zookeeper/internal/zkclient"
)

// These tests are for both mechanisms. They are here because only this module has both.

// secured is a ZooKeeper that requires SASL.
type secured struct {
	*testserver.ZooKeeper
	url   string
	login zookeeper.SASL
}

type mechanism func(*testing.T, testserver.ZooKeeperOptions) secured

func withDigest(t *testing.T, o testserver.ZooKeeperOptions) secured {
	t.Helper()
	o.DigestUsers, o.Settings = map[string]string{"locker": "secret"}, []string{testserver.RequireSASL}
	z := testserver.NeedZooKeeper(t, o)
	return secured{z, strings.Replace(z.URL(), "//", "//locker:secret@", 1) + "&sasl=digest-md5", zookeeper.DigestMD5("locker", "secret")}
}

func withKerberos(t *testing.T, o testserver.ZooKeeperOptions) secured {
	t.Helper()
	r := newRealm(t, 0, o)
	login, err := New(Options{Keytab: r.keytab, Config: r.kdc.Config})
	must(t, err)
	// The suite gives its proxies other names.
	return secured{r.z, r.url("keytab", r.keytab, "server_principal", testserver.ZooKeeperPrincipal), login}
}

func forEachMechanism(t *testing.T, o testserver.ZooKeeperOptions, test func(*testing.T, secured)) {
	t.Helper()
	for name, start := range map[string]mechanism{"digest-md5": withDigest, "gssapi": withKerberos} {
		t.Run(name, func(t *testing.T) { test(t, start(t, o)) })
	}
}

var hosts = regexp.MustCompile(`([/@])([^/@?]+)\?`)

func withAddr(url, addr string) string { return hosts.ReplaceAllString(url, "${1}"+addr+"?") }

func TestConformance_DigestMD5_Long(t *testing.T) { runConformance(t, withDigest) }
func TestConformance_Kerberos_Long(t *testing.T)  { runConformance(t, withKerberos) }

func runConformance(t *testing.T, start mechanism) {
	t.Helper()
	conformance.Run(t, conformance.Subject{
		Maintenance: true,
		Start: func(context.Context) (*conformance.Server, error) {
			z := start(t, testserver.ZooKeeperOptions{})
			return &conformance.Server{
				URL: z.url, Pause: z.Pause, Resume: z.Resume, Kill: z.Kill, Restart: z.Restart,
				Residue: func(ctx context.Context, name string) ([]string, error) { return z.queue(ctx, name, false) },
				Steal: func(ctx context.Context, name string) error {
					_, err := z.queue(ctx, name, true)
					return err
				},
			}, nil
		},
		WithAddr:   func(url, addr string) (string, error) { return withAddr(url, addr), nil },
		ServerAddr: func(url string) (string, error) { return hosts.FindStringSubmatch(url)[2], nil },
		Without:    []string{"SmallestPool", "Login"}, // a session has one connection; a server reads its users at its start
	})
}

// queue lists the nodes of a lock. go-zookeeper cannot log in, so it uses the store's client.
func (z secured) queue(ctx context.Context, name string, deleteFirst bool) ([]string, error) {
	c, err := zkclient.New(z.Addrs(), zkclient.Config{Prefix: "/interlock", Tick: z.Tick, SASL: z.login, Log: slog.Default()})
	if err != nil {
		return nil, err
	}
	defer c.Close()
	s, _, err := c.Join(ctx, nil)
	if err != nil {
		return nil, err
	}
	defer s.End()
	parent := "/interlock/" + escape.KeySegment(name) + "~"
	nodes, err := s.Children(ctx, parent)
	if deleteFirst && len(nodes) > 0 {
		sequence := func(node string) string { return node[strings.LastIndexByte(node, '~'):] }
		err = s.Delete(ctx, parent+"/"+slices.MinFunc(nodes, func(a, b string) int { return cmp.Compare(sequence(a), sequence(b)) }), -1)
	}
	if errors.Is(err, zk.ErrNoNode) {
		return nil, nil
	}
	return nodes, err
}

func TestFailover_Long(t *testing.T) {
	t.Parallel()
	forEachMechanism(t, testserver.ZooKeeperOptions{Members: 3}, func(t *testing.T, z secured) {
		h := acquire(t, open(t, z.url), "n")
		restartEach(t, z.ZooKeeper, h)
		if _, err := open(t, z.url).TryAcquire(t.Context(), "n"); !errors.Is(err, lock.ErrHeld) {
			t.Errorf("got %v, want ErrHeld", err)
		}
		must(t, h.Release(t.Context()))
	})
}

func TestTLS_Long(t *testing.T) {
	t.Parallel()
	forEachMechanism(t, testserver.ZooKeeperOptions{TLS: true}, func(t *testing.T, z secured) {
		secure := strings.Replace(z.url, "zookeeper:", "zookeepers:", 1) + "&ca=" + url.QueryEscape(z.Certs().CA)
		h := acquire(t, open(t, secure), "n")
		must(t, z.Restart())
		confirm(t, h)
		must(t, h.Release(t.Context()))
	})
}

// The login takes longer than the shortest session, with which Open finds the servers' limits.
func TestOpen_DistantServer_Long(t *testing.T) {
	t.Parallel()
	forEachMechanism(t, testserver.ZooKeeperOptions{}, func(t *testing.T, z secured) {
		near := open(t, z.url)
		p, err := faultproxy.New(z.Addrs()[0])
		must(t, err)
		t.Cleanup(p.Close)
		p.SetMode(faultproxy.Delay(200 * time.Millisecond))
		far := open(t, withAddr(z.url, p.Addr()))
		if got, want := far.Guarantees(), near.Guarantees(); got.MinTTL != want.MinTTL || got.MaxTTL != want.MaxTTL {
			t.Errorf("got TTLs of %v to %v, want %v to %v", got.MinTTL, got.MaxTTL, want.MinTTL, want.MaxTTL)
		}
		must(t, acquire(t, far, "n").Release(t.Context()))
	})
}

// The server renews the session before it refuses the login.
func TestLostRights_NewPassword_Long(t *testing.T) {
	t.Parallel()
	z := withDigest(t, testserver.ZooKeeperOptions{})
	h := acquire(t, open(t, z.url, lock.TTL(5*time.Second)), "n")
	jaas := z.Members[0].Dir() + "/jaas.conf"
	write(t, jaas, strings.Replace(read(t, jaas), "secret", "rotated", 1))
	must(t, z.Restart())
	acquire(t, open(t, strings.Replace(z.url, "secret", "rotated", 1)), "n")
	if h.Err() == nil {
		t.Error("two holders")
	}
}
