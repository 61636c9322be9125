package supervise

import (
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/locktest"
	"github.com/interlock-go/lock/migrate"
)

// renamed is a Locker with another store's name, and ZooKeeper's shortest TTL.
type renamed struct {
	lock.Locker
	backend string
}

func (r renamed) Guarantees() lock.Guarantees {
	return lock.Guarantees{Backend: r.backend, MinTTL: 12 * time.Second, MaxTTL: time.Minute}
}

func TestConfirmedTTL_ZooKeeperInPair_IsShortened(t *testing.T) {
	h, err := locktest.New(t).Acquire(expect.Context(t), "n", lock.TTL(20*time.Second))
	expect.OK(t, err)
	defer h.Release(expect.Context(t))
	for backend, want := range map[[2]string]time.Duration{{"etcd", "zookeeper"}: 14 * time.Second, {"zookeeper", "postgres+table"}: 14 * time.Second, {"etcd", "redis"}: 20 * time.Second} {
		l, err := migrate.Both(renamed{locktest.New(t), backend[0]}, renamed{locktest.New(t), backend[1]})
		expect.OK(t, err)
		defer l.Close()
		if got := confirmedTTL(h, l); got != want {
			t.Errorf("%s: %v, want %v", backend, got, want)
		}
	}
}
