//go:build linux

package reconnect

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/config"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/test/internal/catalog"
)

func TestStartIfDown_OnlyMistakesFail_Long(t *testing.T)  { testStartIfDown(t, false) }
func TestStartIfDown_OnlyMistakesFail_Extra(t *testing.T) { testStartIfDown(t, true) }

func testStartIfDown(t *testing.T, extra bool) {
	setups := []catalog.Setup{catalog.Named("redis-sentinel"), catalog.Named("redis-cluster"), catalog.Named("postgres-pgbouncer")}
	for _, s := range catalog.Stores() {
		setups = append(setups, s)
	}
	for _, s := range setups {
		if s.Extra == extra && s.Name != "file" {
			t.Run(s.Name, func(t *testing.T) {
				t.Parallel()
				startInOutages(t, s)
			})
		}
	}
}

func startInOutages(t *testing.T, s catalog.Setup) {
	host := newName("127.0.0.1")
	var proxies []*faultproxy.Proxy
	d := s.Deploy(t, catalog.Options{Route: func(addr string) string {
		proxy := listen(t, "127.0.0.1:0", addr)
		proxies = append(proxies, proxy)
		return withHost(proxy.Addr(), host)
	}})
	url := d.URL
	if s.Name == "redlock" {
		url = catalog.WithQuery(url, "quarantine=off")
	}
	setMode := func(m faultproxy.Mode) {
		for _, p := range proxies {
			p.SetMode(m)
		}
	}
	wantMistake(t, "wrong password", withWrongPassword(t, d), lock.ErrRefused)

	dns.Remove(host)
	wantRecovery(t, "no name", url, func() { dns.Set(host, "127.0.0.1") })
	dns.Set(host, "127.0.0.2")
	wantRecovery(t, "no listener", url, func() { dns.Set(host, "127.0.0.1") })
	setMode(faultproxy.Refuse)
	wantRecovery(t, "reset", url, func() { setMode(faultproxy.Pass) })
	setMode(faultproxy.Blackhole)
	wantMistake(t, "unknown parameter", catalog.WithQuery(url, "prefx=a"), lock.ErrInvalid)
	wantRecovery(t, "silence", url, func() { setMode(faultproxy.Pass) })

	if s.Name == "redis-sentinel" || s.Name == "redis-cluster" {
		return // a restart would test their failover
	}
	if s.Name == "redlock" {
		proxies[0].SetMode(faultproxy.Blackhole)
		wantMistake(t, "wrong password, one server silent", withWrongPassword(t, d), lock.ErrRefused)
		proxies[0].SetMode(faultproxy.Pass)
		must(t, d.Servers[1].Kill())
	}
	must(t, d.Servers[0].Kill())
	wantRecovery(t, "stopped server", url, func() { must(t, d.Servers[0].Restart()) })
}

func withWrongPassword(t *testing.T, d *catalog.Deployment) string {
	k, ok := d.Admin.(*catalog.Kubernetes)
	if !ok {
		return strings.Replace(d.URL, catalog.Password, catalog.Password+"x", 1)
	}
	text, err := os.ReadFile(k.AppConfig)
	must(t, err)
	path := filepath.Join(t.TempDir(), "kubeconfig")
	must(t, os.WriteFile(path, []byte(strings.Replace(string(text), k.Token(testserver.KubeApp), "wrong", 1)), 0o600))
	return strings.Replace(d.URL, k.AppConfig, path, 1)
}

func TestStartIfDown_TLS_OnlyAMissingFileFails_Long(t *testing.T) {
	for _, name := range []string{"redis", "redlock", "etcd", "zookeeper", "postgres", "postgres-table", "mysql", "mariadb-table"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			url, ca := catalog.Named(name).Deploy(t, catalog.Options{TLS: true, Tuned: true}).URL, "ca="
			if strings.HasPrefix(name, "postgres") {
				url, ca = catalog.WithQuery(url, "sslmode=verify-full"), "sslrootcert="
			}
			l, err := startIfDown(t, url) // the certificate may be being replaced
			must(t, err)
			defer l.Close()
			expect.Within(t, timeout, "an outage that names the certificate", func() bool {
				err := try(t, l)
				return errors.Is(err, lock.ErrUnavailable) && strings.Contains(err.Error(), "unknown authority")
			})
			wantMistake(t, "missing CA file", catalog.WithQuery(url, ca+filepath.Join(t.TempDir(), "ca.pem")), lock.ErrInvalid)
		})
	}
}

func TestStartIfDown_RedisIsLoading_Long(t *testing.T) {
	for name, query := range map[string]string{"redis": "", "redlock": "?quarantine=off"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := catalog.Named(name).Deploy(t, catalog.Options{Settings: strings.Fields(
				"--enable-debug-command yes --key-load-delay 1000 --loading-process-events-interval-bytes 1024")})
			admin := d.Admin.(*catalog.Redis)
			for _, server := range admin.Masters {
				c := admin.Client(t, server)
				must(t, c.Do(bounded(t), "DEBUG", "POPULATE", 100_000).Err())
				go c.Do(bounded(t), "DEBUG", "RELOAD")
				expect.Within(t, timeout, "loading", func() bool { return strings.Contains(c.Info(t.Context()).Val(), "\nloading:1") })
			}
			wantRecovery(t, "loading", d.URL+query, func() {
				for _, server := range admin.Masters {
					must(t, admin.Client(t, server).ConfigSet(bounded(t), "key-load-delay", "0").Err())
				}
			})
		})
	}
}

func startIfDown(t *testing.T, url string) (lock.Locker, error) {
	entry := config.Entry{URL: config.Secret(url), Purpose: config.Efficiency, StartIfDown: true}
	set, err := config.Config{Lockers: map[string]config.Entry{"cache": entry}}.Open(bounded(t))
	if err != nil {
		return nil, err
	}
	return set.Locker("cache")
}

// wantMistake accepts the error from the first call only if the server took longer than a start
// waits, as it may on a busy machine.
func wantMistake(t *testing.T, what, url string, want error) {
	began := time.Now()
	l, err := startIfDown(t, url)
	t.Logf("%s: the start took %v", what, time.Since(began))
	if err == nil {
		defer l.Close()
		if time.Since(began) < 3*time.Second {
			t.Errorf("%s: it started, and a call returns %v", what, try(t, l))
			return
		}
		_, err = l.Acquire(bounded(t), what)
	}
	if !errors.Is(err, want) || strings.Contains(err.Error(), catalog.Password) {
		t.Errorf("%s: got %v, want %v", what, err, want)
	}
}

// wantRecovery starts during an outage, which repair ends while a caller waits.
func wantRecovery(t *testing.T, what, url string, repair func()) {
	began := time.Now()
	l, err := startIfDown(t, url)
	if err != nil {
		t.Fatalf("%s: %v", what, err)
	}
	defer l.Close()
	start, backend := time.Since(began), l.Guarantees().Backend
	cause := try(t, l)
	if !isTemporary(cause) || strings.Contains(cause.Error(), catalog.Password) {
		t.Errorf("%s: got %v, want ErrUnavailable", what, cause)
	}
	waiter := make(chan error, 1)
	go func() {
		waiter <- lock.Do(bounded(t), l, what, func(context.Context, *lock.Handle) error { return nil })
	}()
	repair()
	began = time.Now()
	if err := <-waiter; err != nil {
		t.Errorf("%s: after the outage: %v", what, err)
	}
	if now := l.Guarantees().Backend; now != backend {
		t.Errorf("%s: Backend was %q, and is %q", what, backend, now)
	}
	t.Logf("%s: start %.1f s, recovery %.1f s: %v", what, start.Seconds(), time.Since(began).Seconds(), cause)
}
