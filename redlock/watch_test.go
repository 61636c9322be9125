package redlock

import (
	"errors"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/testserver"
)

func TestQuarantine_EndsWhileTheLockerIsIdle_Long(t *testing.T) {
	t.Parallel()
	ss := start(t, 2, testserver.RedisOptions{})                                // both are needed
	l := open1(t, urlOf(ss.addrs(), "max_ttl=2s&ttl=2s&conn_max_idle_time=1s")) // or the Pool reconnects, and finds out
	time.Sleep(3 * time.Second)                                                 // its Pools go idle
	must(t, ss[0].Restart())
	must(t, admin(t, ss[1].Addr()).FlushAll(t.Context()).Err())
	for _, addr := range ss.addrs() {
		c := admin(t, addr)
		within(t, 20*time.Second, addr+" has a mark", func() bool { return c.Exists(t.Context(), "interlock:~mark").Val() == 1 })
	}
	time.Sleep(3 * time.Second) // the quarantine
	tryLock(t, l, "n")
}

// The page's step for an operator: any Locker that opens starts the quarantine for all others.
func TestQuarantine_CountsFromAnotherLockersContact(t *testing.T) {
	t.Parallel()
	ss := start(t, 1, testserver.RedisOptions{})
	url := urlOf(ss.addrs(), "max_ttl=1s&ttl=1s")
	idle := open1(t, url)
	must(t, ss[0].Restart())
	must(t, open1(t, url).Close())
	time.Sleep(1200 * time.Millisecond) // the quarantine
	tryLock(t, idle, "a")
	tryLock(t, open1(t, url), "b")
}

func TestAcquire_ServerBecameAReplica(t *testing.T) {
	t.Parallel()
	ss := start(t, 2, testserver.RedisOptions{})
	l, c := open1(t, urlOf(ss[:1].addrs(), "quarantine=off")), admin(t, ss[0].Addr())
	host, port, _ := net.SplitHostPort(ss[1].Addr())
	must(t, c.ReplicaOf(t.Context(), host, port).Err())
	must(t, c.ClientKillByFilter(t.Context(), "TYPE", "normal").Err())
	within(t, 10*time.Second, "the error names the replica", func() bool {
		_, err := l.TryAcquire(t.Context(), "n")
		if !errors.Is(err, lock.ErrUnavailable) || errors.Is(err, lock.ErrUnsupported) {
			t.Fatalf("TryAcquire: %v, want ErrUnavailable", err)
		}
		return strings.Contains(err.Error(), "is a replica")
	})
	must(t, c.ReplicaOf(t.Context(), "NO", "ONE").Err())
	nextToken(t, l)
}
