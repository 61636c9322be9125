package urls

import (
	"errors"
	"strings"
	"testing"

	"github.com/alicebob/miniredis/v2"
	"github.com/alicebob/miniredis/v2/server"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func open(t *testing.T, url string) lock.Locker {
	t.Helper()
	l, err := lock.Open(expect.Context(t), url)
	expect.OK(t, err)
	t.Cleanup(func() { l.Close() })
	return l
}

func TestAcquire_RedlockOnMiniredis_ExcludesAndHandsOver(t *testing.T) {
	url := "redlock://" + miniredis.RunT(t).Addr() + "," + miniredis.RunT(t).Addr() + "," + miniredis.RunT(t).Addr() + "?fencing=counter&node_timeout=5s"
	ctx := expect.Context(t)
	if _, err := open(t, url).TryAcquire(ctx, "n"); !errors.Is(err, lock.ErrUnavailable) || !strings.Contains(err.Error(), "quarantine") {
		t.Errorf("new servers: got %v, want them in quarantine", err)
	}
	checkHandOver(t, url+"&quarantine=off")
}

func TestAcquire_RedisOnMiniredis_ExcludesAndHandsOver(t *testing.T) {
	checkHandOver(t, "redis://"+miniredis.RunT(t).Addr()+"?fencing=counter")
}

func checkHandOver(t *testing.T, url string) {
	ctx, a, b := expect.Context(t), open(t, url), open(t, url)
	for name, opts := range map[string][]lock.Option{"token": {lock.WithToken()}, "shared": {lock.Shared()}} {
		h, err := a.Acquire(ctx, name, opts...)
		expect.OK(t, err)
		if _, err := b.TryAcquire(ctx, name); !errors.Is(err, lock.ErrHeld) {
			t.Errorf("%s: got %v, want ErrHeld", name, err)
		}
		waiter := expect.InBackground(t, b, name)
		expect.OK(t, h.Release(ctx))
		expect.OK(t, expect.Next(t, "the waiter's turn", waiter).Release(ctx))
	}
}

func TestOpen_OneMiniredisUnderTwoNames_IsRefused(t *testing.T) {
	m := miniredis.RunT(t)
	dns.Set("same.test", "127.0.0.1")
	wantOpen(t, "redlock://"+m.Addr()+",same.test.:"+m.Port()+"?quarantine=off&node_timeout=5s", "addresses of one server")
}

func TestOpen_RedlockServerWithoutRoleInINFO_IsJudgedByHELLO(t *testing.T) {
	for hello, want := range map[string]string{
		"role replica": "is a replica", "mode sentinel": "is a Sentinel", "mode cluster role master": "is a Cluster node",
		"server other": "does not report the role", "server other role master": "no run_id",
	} {
		m := miniredis.RunT(t)
		m.Server().SetPreHook(func(c *server.Peer, command string, _ ...string) bool {
			if command == "HELLO" {
				c.WriteStrings(strings.Fields(hello))
			}
			return command == "HELLO"
		})
		wantOpen(t, "redlock://"+m.Addr()+"?node_timeout=5s", want)
	}
}
