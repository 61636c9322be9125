package zookeeper

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/contract"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func proxyAt(t *testing.T, addr, target string) *faultproxy.Proxy {
	t.Helper()
	p, err := faultproxy.Listen(addr, target)
	must(t, err)
	t.Cleanup(p.Close)
	return p
}

func lockerWithLookup(t *testing.T, servers []string, o Options, lookup func(string) ([]string, error)) lock.Locker {
	t.Helper()
	st, err := newStore(t.Context(), servers, o, func(_ context.Context, host string) ([]string, error) { return lookup(host) })
	must(t, err)
	l, err := lock.New(st)
	must(t, err)
	t.Cleanup(func() { l.Close() })
	return l
}

// answerOf repeats call while the store is unavailable.
func answerOf(t *testing.T, call func(context.Context) error) (err error) {
	t.Helper()
	within(t, waitLimit, "an answer", func() bool {
		err = call(t.Context())
		return !errors.Is(err, lock.ErrUnavailable) || errors.Is(err, lock.ErrLost)
	})
	return err
}

// tryAndRelease leaves the lock free for the next caller.
func tryAndRelease(l lock.Locker, name string) func(context.Context) error {
	return func(ctx context.Context) error {
		h, err := l.TryAcquire(ctx, name)
		if err != nil {
			return err
		}
		return h.Release(ctx)
	}
}

// Twelve Lockers use one member of three, and half of them hold a lock. Then a server of another
// ensemble gets that member's address.
func TestTryAcquire_AddressReused_OneHolder(t *testing.T) {
	t.Parallel()
	z := testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{Members: 3, Settings: []string{"syncLimit=100"}})
	other, _ := sharedServer(t)
	guarded := testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{Settings: []string{"enforce.auth.enabled=true", "enforce.auth.schemes=digest"}})
	for name, c := range map[string]struct {
		foreign *testserver.ZooKeeper
		used    bool // it has the prefix
		dnsErr  error
	}{
		"no-such-name":  {other, true, &net.DNSError{IsNotFound: true}},
		"dns-down":      {other, false, &net.DNSError{IsTemporary: true}},
		"fixed-used":    {other, true, nil},
		"fixed-empty":   {other, false, nil},
		"login-refused": {guarded, false, nil},
	} {
		t.Run(name, func(t *testing.T) {
			_, o := sharedServer(t)
			if c.used {
				lockerOn(t, other.Addrs(), o)
			}
			routes := make(map[string]*faultproxy.Proxy)
			for i, host := range []string{"a", "b", "c"} {
				routes[host] = proxyAt(t, "127.0.0.1:"+testserver.NeedPort(t), z.Addrs()[i])
			}
			var reused atomic.Bool
			open := func() lock.Locker {
				return lockerWithLookup(t, []string{"a:1", "b:1", "c:1"}, o, func(host string) ([]string, error) {
					if host == "a" && reused.Load() && c.dnsErr != nil {
						return nil, c.dnsErr
					}
					return []string{routes[host].Addr()}, nil
				})
			}
			routes["b"].SetMode(faultproxy.Refuse)
			routes["c"].SetMode(faultproxy.Refuse)
			h, err := lockerOn(t, z.Addrs(), o).Acquire(expect.Context(t), "n")
			must(t, err)
			held := []*lock.Handle{h}
			var lockers []lock.Locker
			for i := range 12 {
				lockers = append(lockers, open())
				if i%2 == 0 {
					h, err := lockers[i].Acquire(expect.Context(t), fmt.Sprint("own", i))
					must(t, err)
					held = append(held, h)
				}
			}

			reused.Store(true)
			routes["a"].Close()
			proxyAt(t, routes["a"].Addr(), c.foreign.Addrs()[0])
			for i, l := range lockers {
				if err := tryAndRelease(l, "n")(t.Context()); !errors.Is(err, lock.ErrUnavailable) || errors.Is(err, lock.ErrUnsupported) {
					t.Errorf("Locker %d, while no member answers: %v, want ErrUnavailable", i, err)
				}
			}
			routes["b"].SetMode(faultproxy.Pass)
			routes["c"].SetMode(faultproxy.Pass)
			for _, h := range held {
				if err := answerOf(t, h.Confirm); err != nil {
					t.Errorf("a held lock: %v", err)
				}
			}
			for range 6 {
				lockers = append(lockers, open())
			}
			for i, l := range lockers {
				if err := answerOf(t, tryAndRelease(l, "n")); !errors.Is(err, lock.ErrHeld) {
					t.Errorf("Locker %d: %v, want ErrHeld", i, err)
				}
			}
			if found, stat, err := admin(t, other).Exists(o.Prefix); err != nil || found != c.used || stat.Cversion != 0 {
				t.Errorf("the other ensemble was written to: %v, %+v, %v", found, stat, err)
			}
		})
	}

	t.Run("Open without a majority", func(t *testing.T) {
		_, o := sharedServer(t)
		lockerOn(t, z.Addrs(), o)
		down := proxyTo(t, z)
		down.SetMode(faultproxy.Refuse)
		tie := []string{z.Addrs()[0], other.Addrs()[0]}
		for want, addrs := range map[error][]string{lock.ErrUnsupported: tie, lock.ErrUnavailable: slices.Concat(tie, []string{down.Addr()})} {
			l, err := New(t.Context(), addrs, o)
			if err == nil {
				l.Close()
			}
			if !errors.Is(err, want) {
				t.Errorf("%d addresses: %v, want %v", len(addrs), err, want)
			}
		}
	})
}

// The name of the only server stops resolving, and another server gets its address for a while.
func TestConfirm_ForeignServerAtRememberedAddress_LockIsKept(t *testing.T) {
	t.Parallel()
	z, o := sharedServer(t)
	const noNode, noAuth, loginRequired = -101, -102, -124
	for _, code := range []int32{noNode, noAuth, loginRequired} {
		var greetings atomic.Int32
		foreign := liar(t, func() []byte {
			if greetings.Add(1)%2 == 1 { // it does not know the session
				return frame(append(ints(0, 0, 0, 0, 16), make([]byte, 17)...))
			}
			return proper
		}, func(xid, _ int32) []byte { return frame(ints(xid, 0, 1, code)) })
		route := proxyAt(t, "127.0.0.1:"+testserver.NeedPort(t), z.Addrs()[0])
		var gone atomic.Bool
		l := lockerWithLookup(t, []string{"a:1"}, o, func(string) ([]string, error) {
			if gone.Load() {
				return nil, &net.DNSError{IsTemporary: true}
			}
			return []string{route.Addr()}, nil
		})
		h, err := l.Acquire(expect.Context(t), fmt.Sprint(code))
		must(t, err)
		gone.Store(true)
		route.Close()
		detour := proxyAt(t, route.Addr(), foreign)
		within(t, waitLimit, "two rounds", func() bool { return greetings.Load() >= 4 || h.Err() != nil })
		if _, err := l.TryAcquire(t.Context(), "other"); !errors.Is(err, lock.ErrUnavailable) || errors.Is(err, lock.ErrUnsupported) {
			t.Errorf("code %d: %v, want ErrUnavailable", code, err)
		}
		detour.Close()
		proxyAt(t, route.Addr(), z.Addrs()[0])
		must(t, answerOf(t, h.Confirm))
		must(t, h.Release(t.Context()))
	}
}

// A server that the Locker has never used shows a new prefix, and a live session shows the same.
func TestAcquire_PrefixCreatedAgain_SameEnsemble(t *testing.T) {
	t.Parallel()
	z, o := sharedServer(t)
	first, second := proxyTo(t, z), proxyTo(t, z)
	second.SetMode(faultproxy.Refuse)
	l := lockerOn(t, []string{first.Addr(), second.Addr()}, o)
	_, err := lock.Inspect(t.Context(), l, "n")
	must(t, err)
	must(t, admin(t, z).Delete(o.Prefix, anyVersion))
	lockerOn(t, z.Addrs(), o)
	first.SetMode(faultproxy.Refuse)
	second.SetMode(faultproxy.Pass)
	_, err = l.Acquire(expect.Context(t), "n", lock.TTL(2*ttl), lock.MaxWait(waitLimit))
	must(t, err)
}

func TestInspect_ReadOnly_CreatesNoPrefix(t *testing.T) {
	t.Parallel()
	z, o := sharedServer(t)
	l, err := New(contract.WithReadOnly(t.Context()), append(z.Addrs(), proxyTo(t, z).Addr()), o)
	must(t, err)
	defer l.Close()
	_, err = lock.Inspect(t.Context(), l, "n")
	must(t, err)
	if found, _, err := admin(t, z).Exists(o.Prefix); found || err != nil {
		t.Errorf("the prefix exists: %v, %v", found, err)
	}
}
