package zkclient

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/go-zookeeper/zk"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/harness/testserver"
)

// The caller for whom a session was made gave up, and the next one comes much later. To prove
// that session again would take longer than to make another.
func TestOldSessionOfWhoGaveUp(t *testing.T) {
	t.Parallel()
	const timeout = 2 * time.Second
	c := clientOn(t, testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{Own: true}).Addrs()[0])
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := c.Connect(ctx, timeout, ProbeTimeout); err == nil {
		t.Fatal("a session before the servers could answer")
	}
	within(t, waitLimit, "the session is there", func() bool { sc, _ := c.pendingSession.currentConn(); return sc != nil })
	time.Sleep(timeout)
	s, err := c.Connect(t.Context(), timeout, ProbeTimeout)
	must(t, err)
	defer s.End()
	if age := driver.Now().Sub(s.ConfirmedAt()); age > timeout*2/3 {
		t.Errorf("a new session was last proven %v ago", age)
	}
}

func TestSession_DataWiped_ExpiresAfterFewAttempts(t *testing.T) {
	t.Parallel()
	z := testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{Own: true})
	s := sessionOn(t, z.Addrs()[0])
	for range 40 { // what the client saw is then ahead of what the server knows
		_, err := s.Create(t.Context(), "/ahead", "", zk.FlagSequence, zk.WorldACL(zk.PermAll))
		must(t, err)
	}
	_, err := s.Create(t.Context(), prefix, "", zk.FlagPersistent, zk.WorldACL(zk.PermAll))
	must(t, err)
	must(t, s.PinPrefix(t.Context()))
	must(t, z.Kill())
	must(t, os.RemoveAll(filepath.Join(testserver.NeedDir(t, z.Members[0]), "data", "version-2")))
	must(t, z.Restart())
	up := time.Now()
	attempts := func() int {
		s.mu.Lock()
		defer s.mu.Unlock()
		return s.round
	}
	before := attempts()
	within(t, waitLimit, "the session has expired", s.Expired)
	if n, took := attempts()-before, time.Since(up); n > 10+int(10*took.Seconds()) {
		t.Errorf("%d connections in %v", n, took)
	}
}
