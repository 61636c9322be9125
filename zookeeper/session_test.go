package zookeeper

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/go-zookeeper/zk"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// A connection that is cut for a short time loses no lock.
func TestBlipIsSurvived(t *testing.T) {
	t.Parallel()
	z, o := sharedServer(t)
	c, p := admin(t, z), proxyTo(t, z)
	l := lockerOn(t, []string{p.Addr()}, o)
	h, err := l.Acquire(expect.Context(t), "n", lock.TTL(ttl))
	must(t, err)
	queue := o.Prefix + "/n~"
	before := childrenOf(t, c, queue)
	for range 3 {
		p.SetMode(faultproxy.Refuse)
		p.Cut()
		time.Sleep(1500 * time.Millisecond) // less than the TTL
		p.SetMode(faultproxy.Pass)
		within(t, waitLimit, "the lock is confirmed again", func() bool { return h.Confirm(t.Context()) == nil && time.Until(h.Deadline()) > ttl/2 })
	}
	must(t, h.Err())
	if after := childrenOf(t, c, queue); len(after) != 1 || after[0] != before[0] {
		t.Errorf("the nodes before the cuts were %q, and after them %q", before, after)
	}
	must(t, h.Release(t.Context()))
}

// If a connection stays cut, the lock ends before another client gets it.
func TestCutEndsTrustFirst(t *testing.T) {
	t.Parallel()
	z, o := sharedServer(t)
	p := proxyTo(t, z)
	l, other := lockerOn(t, []string{p.Addr()}, o), lockerOn(t, z.Addrs(), o)
	const long = 6 * time.Second
	h, err := l.Acquire(expect.Context(t), "n", lock.TTL(long))
	must(t, err)
	type grant struct {
		h   *lock.Handle
		err error
		old error // the first holder's Err at that moment
	}
	got := make(chan grant, 1)
	go func() {
		next, err := other.Acquire(expect.Context(t), "n", lock.TTL(ttl))
		got <- grant{next, err, h.Err()}
	}()
	p.SetMode(faultproxy.Blackhole)
	cut := time.Now()
	select {
	case <-h.Context().Done():
	case <-time.After(2 * long):
		t.Fatalf("no loss within %v", 2*long)
	}
	if trusted := h.Deadline().Sub(cut); trusted > long {
		t.Errorf("the lock was trusted for %v after the cut, the TTL is %v", trusted, long)
	}
	select {
	case g := <-got:
		must(t, g.err)
		if g.old == nil {
			t.Error("the other had the lock while its holder trusted it")
		}
		must(t, g.h.Release(t.Context()))
	case <-time.After(2 * long):
		t.Fatalf("waited %v for the other to have the lock", 2*long)
	}
	p.SetMode(faultproxy.Pass)
	again, err := l.Acquire(expect.Context(t), "n", lock.TTL(long))
	must(t, err)
	must(t, again.Release(t.Context()))
}

// If somebody else ends the session, the Locker notices at once, and continues with a new
// one.
func TestExpiredFromOutside(t *testing.T) {
	t.Parallel()
	z, o := sharedServer(t)
	l, st := withStore(t, z.Addrs(), o)
	h, err := l.Acquire(expect.Context(t), "n", lock.TTL(ttl))
	must(t, err)
	s := sessionOf(t, st, ttl)
	expire(t, z.Addrs()[0], s)
	began := time.Now()
	select {
	case <-h.Context().Done():
	case <-time.After(waitLimit):
		t.Fatal("no loss in time")
	}
	if took := time.Since(began); took > ttl/3 { // at the latest after the TTL
		t.Errorf("the loss was announced %v after the session's end", took)
	}
	var loss *lock.LostError
	if !errors.As(h.Err(), &loss) || loss.Cause != lock.CauseSessionEnded {
		t.Errorf("%v, want the cause %v", h.Err(), lock.CauseSessionEnded)
	}
	again, err := l.Acquire(expect.Context(t), "n", lock.TTL(ttl))
	must(t, err)
	must(t, again.Release(t.Context()))
}

// sessionOf is the session of a TTL in use.
func sessionOf(t testing.TB, st *store, ttl time.Duration) *session {
	t.Helper()
	s, err := st.pool.Enter(t.Context(), ttl)
	must(t, err)
	st.pool.Leave(s)
	return s
}

// expire ends a session from another connection, with the session's password. The server
// then cuts the client's own connection. The client reconnects at once, which may cut the
// other connection: then expire tries again.
func expire(t testing.TB, addr string, s *session) {
	t.Helper()
	id, password := s.ID(), []byte(s.Password())
	var words []byte
	packet := func(parts ...any) {
		var body []byte
		for _, p := range parts {
			var err error
			body, err = binary.Append(body, binary.BigEndian, p)
			must(t, err)
		}
		words = append(binary.BigEndian.AppendUint32(words, uint32(len(body))), body...)
	}
	packet(int32(0), int64(0), int32(s.ttl.Milliseconds()), id, int32(len(password)), password)
	packet(int32(1), int32(-11)) // close
	within(t, waitLimit, "the session is no more", func() bool {
		conn, err := net.Dial("tcp", addr)
		must(t, err)
		defer conn.Close()
		must(t, conn.SetDeadline(time.Now().Add(5*time.Second)))
		if _, err := conn.Write(words); err != nil {
			return false
		}
		answer, _ := io.ReadAll(conn) // until the server ends it
		// The server answers with session 0 if the session does not exist.
		return len(answer) >= 20 && binary.BigEndian.Uint64(answer[12:]) == 0
	})
}

// The server loses all its data.
func TestDataWiped(t *testing.T) {
	t.Parallel()
	z := testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{Own: true})
	c := admin(t, z)
	for range 20 { // what the client saw is then ahead of what the server knows
		_, err := c.Create("/ahead", nil, 0, zk.WorldACL(zk.PermAll))
		must(t, err)
		must(t, c.Delete("/ahead", -1))
	}
	l := lockerOn(t, z.Addrs(), options(z))
	h, err := l.Acquire(expect.Context(t), "n", lock.TTL(ttl))
	must(t, err)
	waiter := make(chan error, 1)
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	other := lockerOn(t, z.Addrs(), options(z))
	go func() {
		h, err := other.Acquire(ctx, "n", lock.TTL(ttl))
		if err == nil {
			err = h.Release(ctx)
		}
		waiter <- err
	}()
	within(t, waitLimit, "one waits", func() bool { return len(childrenOf(t, c, "/interlock/n~")) == 2 })
	must(t, z.Kill())
	must(t, os.RemoveAll(filepath.Join(testserver.NeedDir(t, z.Members[0]), "data", "version-2")))
	must(t, z.Restart())
	select {
	case <-h.Context().Done():
	case <-time.After(waitLimit):
		t.Fatal("no loss in time")
	}
	select {
	case err := <-waiter:
		must(t, err)
	case <-time.After(ttl + waitLimit):
		t.Fatal("the waiter has not followed the empty server")
	}
	again, err := l.Acquire(ctx, "n", lock.TTL(ttl))
	must(t, err)
	must(t, again.Release(ctx))
}
