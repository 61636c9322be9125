//go:build linux

package reconnect

import (
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/test/internal/catalog"
)

// forEachServerStore runs test on all stores that have a server, at the same time: it mostly waits.
func forEachServerStore(t *testing.T, extra bool, test func(*testing.T, catalog.Setup)) {
	var all sync.WaitGroup
	for _, s := range catalog.Stores() {
		if s.Extra == extra && s.Name != "file" {
			all.Go(func() { t.Run(s.Name, func(t *testing.T) { test(t, s) }) })
		}
	}
	all.Wait()
}

// client is a Locker that reaches each server through a proxy of its own.
type client struct {
	lock.Locker
	proxies []*faultproxy.Proxy
}

func newClient(t *testing.T, d *catalog.Deployment) *client {
	c := new(client)
	var routes []string
	for _, addr := range d.Addrs() {
		p := listen(t, "127.0.0.1:0", addr)
		c.proxies = append(c.proxies, p)
		routes = append(routes, addr, p.Addr())
	}
	if k, ok := d.Admin.(*catalog.Kubernetes); ok {
		config, err := os.ReadFile(k.AppConfig)
		must(t, err)
		path := filepath.Join(t.TempDir(), "kubeconfig")
		must(t, os.WriteFile(path, []byte(strings.NewReplacer(routes...).Replace(string(config))), 0o600))
		routes = []string{k.AppConfig, path}
	}
	c.Locker = open(t, d.Setup, strings.NewReplacer(routes...).Replace(usableURL(d)))
	t.Cleanup(func() { // before Close, which would wait for dead connections
		for _, p := range c.proxies {
			p.Close()
		}
	})
	return c
}

func (c *client) setMode(m faultproxy.Mode) {
	for _, p := range c.proxies {
		p.SetMode(m)
	}
}

// connections returns the most that are open to one server.
func (c *client) connections() (most int) {
	for _, p := range c.proxies {
		most = max(most, p.Connections())
	}
	return most
}

// accepted returns the most connections that were ever opened to one server.
func (c *client) accepted() (most int) {
	for _, p := range c.proxies {
		most = max(most, int(p.Accepted()))
	}
	return most
}
