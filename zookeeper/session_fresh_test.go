package zookeeper

import (
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/storekit/warmup"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func TestOpen_UnusedSession_GivesWay(t *testing.T) {
	t.Parallel()
	z, o := sharedServer(t)
	openWith := func(ttl time.Duration) (lock.Locker, *session) {
		st, err := newStore(warmup.With(t.Context(), []lock.SetupOption{lock.TTL(ttl)}), z.Addrs(), o, nil)
		must(t, err)
		l, err := lock.New(st)
		must(t, err)
		t.Cleanup(func() { _ = l.Close() })
		s := st.fresh.Load()
		if s == nil || s.ttl != ttl {
			t.Fatalf("no session is ready for %v", ttl)
		}
		return l, s
	}
	_, idle := openWith(6 * time.Second)
	l, other := openWith(2 * time.Minute)
	_, err := l.Acquire(expect.Context(t), "n", lock.TTL(time.Minute))
	must(t, err)
	within(t, 20*time.Second, "both unused sessions end", func() bool { return idle.Err() != nil && other.Err() != nil })
}
