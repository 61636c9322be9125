package supervise

import (
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/locktest"
)

func TestConfirmedTTL_ZooKeeperInPair_IsShortened(t *testing.T) {
	h, err := locktest.New(t).Acquire(expect.Context(t), "n", lock.TTL(20*time.Second))
	expect.OK(t, err)
	defer h.Release(expect.Context(t))
	for backend, want := range map[string]time.Duration{"etcd+zookeeper": 14 * time.Second, "zookeeper+postgres+table": 14 * time.Second, "etcd+redis": 20 * time.Second} {
		if got := confirmedTTL(h, lock.Guarantees{Backend: backend, MinTTL: 12 * time.Second}); got != want {
			t.Errorf("%s: %v, want %v", backend, got, want)
		}
	}
}
