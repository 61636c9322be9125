//go:build linux

package reconnect

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/test/internal/catalog"
	"github.com/interlock-go/lock/test/internal/latency"
)

// farAway is so long that the servers' own work is a small part of a round trip.
const farAway = 200 * time.Millisecond

// usableURL returns a URL that grants locks on new servers.
func usableURL(d *catalog.Deployment) string {
	if d.Name == "redlock" {
		return catalog.WithQuery(d.URL, "quarantine=off&node_timeout=5s")
	}
	return d.URL
}

func TestOpen_FirstLockNeedsNoConnection_Long(t *testing.T) {
	for _, name := range []string{"redis", "redlock", "etcd", "zookeeper", "postgres", "postgres-pool", "mysql"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := catalog.Named(name).Deploy(t, catalog.Options{Route: latency.Route(t, farAway)})
			for what, opts := range map[string][]lock.SetupOption{"default": nil, "own": {lock.TTL(20 * time.Second), lock.Grace(time.Second)}} {
				l, err := d.Open(bounded(t), usableURL(d), opts...)
				must(t, err)
				began := time.Now()
				_, err = l.Acquire(bounded(t), what)
				trips := float64(time.Since(began)) / float64(farAway)
				must(t, errors.Join(err, l.Close()))
				t.Logf("%s TTL: %.1f round trips", what, trips)
				if trips >= 3 {
					t.Error("want at most two")
				}
			}
		})
	}
}

func TestMaxWait_EndsWhileConnecting_SaysSo(t *testing.T) {
	for _, name := range []string{"zookeeper", "postgres", "mysql"} { // each TTL has its own connection
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := catalog.Named(name).Deploy(t, catalog.Options{})
			l := open(t, d.Setup, d.URL)
			must(t, try(t, l))
			must(t, d.Servers[0].Pause())
			_, err := l.Acquire(bounded(t), "n", lock.TTL(20*time.Second), lock.MaxWait(500*time.Millisecond))
			must(t, d.Servers[0].Resume())
			if !isTemporary(err) || !strings.Contains(err.Error(), "the Locker was connecting") {
				t.Errorf("got %v", err)
			}
		})
	}
}

func TestOpen_WrongLogin_IsRefused(t *testing.T)       { testWrongLogin(t, false) }
func TestOpen_WrongLogin_IsRefused_Extra(t *testing.T) { testWrongLogin(t, true) }

func testWrongLogin(t *testing.T, extra bool) {
	for _, s := range catalog.Stores() {
		if s.Extra != extra || s.Name == "file" {
			continue
		}
		t.Run(s.Name, func(t *testing.T) {
			t.Parallel()
			d := s.Deploy(t, catalog.Options{})
			urls := map[string]string{"wrong password": withWrongPassword(t, d)}
			if !extra { // without a login, a cloud's client would search for one
				urls["wrong user"] = strings.Replace(d.URL, catalog.User+":", "nobody:", 1)
				urls["no login"] = strings.Replace(d.URL, catalog.User+":"+catalog.Password+"@", "", 1)
			}
			if _, isRedis := d.Admin.(*catalog.Redis); isRedis {
				delete(urls, "no login") // that is the administrator
			}
			for what, url := range urls {
				l, err := lock.Open(bounded(t), url)
				if err == nil {
					must(t, l.Close())
				}
				if !errors.Is(err, lock.ErrRefused) && !errors.Is(err, lock.ErrInvalid) {
					t.Errorf("%s: got %v, want a refusal", what, err)
				}
			}
		})
	}
}
