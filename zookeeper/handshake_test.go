package zookeeper

import (
	"crypto/tls"
	"sync/atomic"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/testserver"
)

func TestTLSCallbackHangsOnce(t *testing.T) {
	t.Parallel()
	z := testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{Own: true, TLS: true})
	config, err := z.Certs().Client()
	must(t, err)
	var hang atomic.Bool
	config.VerifyConnection = func(tls.ConnectionState) error {
		if hang.Swap(false) {
			<-t.Context().Done()
		}
		return nil
	}
	l := lockerOn(t, z.Addrs(), Options{Tick: z.Tick, TLS: config})
	hang.Store(true)
	_, err = l.Acquire(t.Context(), "n", lock.MaxWait(30*time.Second))
	must(t, err)
}
