package zookeeper

import (
	"crypto/tls"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/zookeeper/internal/wire"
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
	l := lockerOn(t, z.Addrs(), Options{Tick: z.Tick, TLS: config, User: "user", Password: "secret"})
	hang.Store(true)
	_, err = l.Acquire(expect.Context(t), "n", lock.MaxWait(30*time.Second))
	must(t, err)
}

// The user may not create the prefix, and the connection breaks before Open learns that it exists.
func TestUnansweredPrefixCheckIsNoRefusal(t *testing.T) {
	t.Parallel()
	addr := liar(t, func() []byte { return proper }, func(xid, op int32) []byte {
		const noNode, noAuth = -101, -102
		if xid == wire.XIDOrigin {
			return frame(ints(xid, 0, 1, noNode))
		}
		return map[int32][]byte{wire.OpCreate2: frame(ints(xid, 0, 1, noAuth)), wire.OpExists: frame(nil)}[op]
	})
	if _, err := lock.Open(t.Context(), "zookeeper://"+addr+"?tick=200ms"); !errors.Is(err, lock.ErrUnavailable) {
		t.Errorf("%v, want ErrUnavailable", err)
	}
}
