package all_test

import (
	"errors"
	"path/filepath"
	"strings"
	"testing"

	"github.com/interlock-go/lock"
	_ "github.com/interlock-go/lock/all"
	"github.com/interlock-go/lock/config"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// backends are the URLs of one store of each kind, and the fencing that each
// promises.
func backends(t *testing.T) map[string]lock.Fencing {
	t.Helper()
	redis := testserver.NeedRedis(t, testserver.RedisOptions{Own: true})
	dir := strings.TrimPrefix(filepath.ToSlash(t.TempDir()), "/")
	return map[string]lock.Fencing{
		"memory://fencing":               lock.FencingVolatile,
		redis.URL():                      lock.FencingNone,
		redis.URL() + "?fencing=counter": lock.FencingVolatile,
		"redlock://" + redis.Addr():      lock.FencingNone,
		"file:///" + dir:                 0, // as good as the disk
		testserver.NeedEtcd(t, testserver.EtcdOptions{Own: true}).URL():           lock.FencingConsensus,
		testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{Own: true}).URL(): lock.FencingConsensus,
		testserver.NeedPostgres(t, testserver.PostgresOptions{Own: true}).URL():   lock.FencingDurable,
	}
}

// An entry for correctness on a store whose tokens are too weak fails when the
// service starts, and says which entry, how weak the store is, and what would do;
// and so does Fenced.
func TestCorrectnessNeedsTokens(t *testing.T) {
	levels := []lock.Fencing{lock.FencingVolatile, lock.FencingDurable, lock.FencingConsensus}
	for url, promised := range backends(t) {
		l, err := lock.Open(t.Context(), url)
		if err != nil {
			t.Fatal(err)
		}
		g := l.Guarantees()
		if promised != 0 && g.Fencing != promised || strings.HasPrefix(url, "redlock") && g.Fencing != lock.FencingNone {
			t.Errorf("%s promises %v, want %v", g.Backend, g.Fencing, promised)
		}
		for _, level := range levels {
			enough := g.Fencing >= level
			f, err := lock.Fenced(l, level)
			if enough != (err == nil) || err != nil && !errors.Is(err, lock.ErrNoToken) {
				t.Errorf("Fenced at %v on %s, which has %v: %v", level, g.Backend, g.Fencing, err)
			}
			if err == nil {
				h, err := f.Acquire(expect.Context(t), "n")
				if err != nil {
					t.Fatal(err)
				}
				if h.Token() <= 0 {
					t.Errorf("a fenced lock on %s has the token %d", g.Backend, h.Token())
				}
				if err := h.Release(t.Context()); err != nil {
					t.Error(err)
				}
			}

			c := config.Config{Lockers: map[string]config.Entry{
				"inventory": {URL: config.Secret(url), Purpose: config.Correctness, Fencing: level},
				"reports":   {URL: config.Secret(url), Purpose: config.Efficiency},
			}}
			g := l.Guarantees()
			if g.Backend == "redis" || g.Backend == "redlock" { // the entry turns their tokens on
				g.Fencing = lock.FencingVolatile
				enough = g.Fencing >= level
			}
			set, err := c.Open(t.Context())
			if err == nil {
				if err := set.Close(); err != nil {
					t.Error(err)
				}
			}
			if enough != (err == nil) {
				t.Errorf("a Config for correctness at %v on %s, which has %v: %v", level, g.Backend, g.Fencing, err)
			}
			if err == nil {
				continue
			}
			for _, says := range []string{"inventory", g.Backend, g.Fencing.String(), level.String(), "etcd://, zookeeper://"} {
				if !strings.Contains(err.Error(), says) {
					t.Errorf("the error does not say %q: %v", says, err)
				}
			}
		}
		if err := l.Close(); err != nil {
			t.Error(err)
		}
	}
}
