package zookeeper

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/ulid"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// A session that ends with more than jute.maxbuffer of paths leaves a log that the server
// cannot read.
func TestServerRestartsAfterManyLocksExpire(t *testing.T) {
	t.Parallel()
	z := testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{Own: true})
	st := storeOn(t, z.Addrs(), options(z))
	pathBytes := make(map[*session]int)
	for i := range 1400 {
		c := waiting(st, fmt.Sprint(i, strings.Repeat("/", 500)))
		c.TTL = time.Minute
		must(t, c.Take(t.Context()))
		pathBytes[stateOf(c).s] += 4 + len(stateOf(c).node)
	}
	if len(pathBytes) > 5 {
		t.Errorf("%d sessions for 2.2 MB of paths", len(pathBytes))
	}
	for s, n := range pathBytes {
		if n > 512<<10 {
			t.Errorf("a session owns %d bytes of paths", n)
		}
		s.disconnect()
		expire(t, z.Addrs()[0], s)
	}
	must(t, z.Kill())
	must(t, z.Restart())
	_, err := lockerOn(t, z.Addrs(), options(z)).Acquire(expect.Context(t), "n", lock.MaxWait(time.Minute))
	must(t, err)
}

func TestContainersAndExtraSessionsAreRemoved(t *testing.T) {
	t.Parallel()
	z := testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{Own: true, KeepContainers: true})
	l := lockerOn(t, z.Addrs(), options(z))
	before := figure(t, z, "zk_znode_count")
	var held []*lock.Handle
	for i := range 400 {
		h, err := l.Acquire(expect.Context(t), fmt.Sprint(i, strings.Repeat("/", 500)))
		must(t, err)
		held = append(held, h)
	}
	for _, h := range held {
		must(t, h.Release(t.Context()))
	}
	within(t, 30*time.Second, "one session is left", func() bool { return figure(t, z, "zk_global_sessions") == 1 })
	within(t, 30*time.Second, "no container is left", func() bool { return figure(t, z, "zk_znode_count") == before })
}

// An extra session must not end with deletions ahead of it: it would send only one batch of them.
func TestExtraSession_EndsAfterItsDeletions(t *testing.T) {
	t.Parallel()
	z := testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{Own: true, KeepContainers: true})
	st := storeOn(t, z.Addrs(), options(z))
	before := figure(t, z, "zk_znode_count")
	st.reserve(maxSessionBytes) // so that the claims get an extra session
	var claims []*driver.Claim
	for i := range 2 * pruneBatch {
		c := &driver.Claim{Op: driver.Take, Name: fmt.Sprint(i), ID: ulid.New(), TTL: 4 * pruneDelay}
		st.Do(t.Context(), []*driver.Claim{c})
		if c.State != driver.Granted {
			t.Fatalf("lock %d: %v, %v", i, c.State, c.Err)
		}
		c.Op, claims = driver.Free, append(claims, c)
	}
	for _, c := range claims {
		st.Do(t.Context(), []*driver.Claim{c})
		must(t, c.Err)
	}
	within(t, 30*time.Second, "no session is left", func() bool { return figure(t, z, "zk_global_sessions") == 0 })
	if left := figure(t, z, "zk_znode_count") - before; left != 0 {
		t.Errorf("%d containers are left", left)
	}
}

func TestPrune_ReusedContainerWaits(t *testing.T) {
	t.Parallel()
	addr := liar(t, func() []byte { return proper }, func(int32, int32) []byte { return nil })
	s := sessionOf(t, storeOn(t, []string{addr}, Options{Tick: 200 * time.Millisecond}), 4*time.Second)
	s.disconnect() // so that only the test takes containers
	s.pruneLater("/once", true)
	s.pruneLater("/twice", true)
	s.pruneLater("/twice", false)
	s.pruneLater("/of another", false)
	for round, want := range []string{"/once", "/twice", ""} {
		if got := strings.Join(s.takeContainers(true), " "); got != want {
			t.Errorf("round %d deletes %q, want %q", round, got, want)
		}
	}
}

// With one connection each, as many processes can run as maxClientCnxns allows.
func TestOneConnectionIsEnough(t *testing.T) {
	t.Parallel()
	z := testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{Own: true, Tick: 2 * time.Second, Settings: []string{"maxClientCnxns=1"}})
	l := lockerOn(t, z.Addrs(), options(z))
	h, err := l.Acquire(expect.Context(t), "n", lock.TTL(20*time.Second), lock.MaxWait(30*time.Second))
	must(t, err)
	_, err = lock.Inspect(t.Context(), l, "n")
	must(t, err)
	must(t, h.Release(t.Context()))
}
