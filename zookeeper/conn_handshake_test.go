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

func TestRequestNumbersContinueAfterAReconnect(t *testing.T) {
	t.Parallel()
	var last atomic.Int32
	addr := liar(t, func() []byte { return proper }, func(xid, op int32) []byte {
		if op == opSync && last.Swap(xid) >= xid {
			t.Errorf("the session repeats the request number %d", xid)
		}
		return nil
	})
	st := storeOn(t, []string{addr}, Options{Tick: 200 * time.Millisecond})
	s := sessionOf(t, st, 4*time.Second)
	for range 3 {
		within(t, waitLimit, "an answer", func() bool { return s.sync(t.Context(), "/") == nil })
		if l, _ := s.currentConn(); l != nil {
			l.fail(errBroken)
		}
	}
}

// The user may not create the prefix, and the connection breaks before Open learns that it exists.
func TestUnansweredPrefixCheckIsNoRefusal(t *testing.T) {
	t.Parallel()
	addr := liar(t, func() []byte { return proper }, func(xid, op int32) []byte {
		const noNode, noAuth = -101, -102
		if xid == xidOrigin {
			return frame(ints(xid, 0, 1, noNode))
		}
		return map[int32][]byte{opCreate2: frame(ints(xid, 0, 1, noAuth)), opExists: frame(nil)}[op]
	})
	if _, err := lock.Open(t.Context(), "zookeeper://"+addr+"?tick=200ms"); !errors.Is(err, lock.ErrUnavailable) {
		t.Errorf("%v, want ErrUnavailable", err)
	}
}
