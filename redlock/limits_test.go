package redlock

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func (ss servers) configure(t *testing.T, setting, value string) {
	t.Helper()
	for _, addr := range ss.addrs() {
		must(t, admin(t, addr).ConfigSet(t.Context(), setting, value).Err())
	}
}

func TestConfirm_StallAtMaxClients_LockIsKept(t *testing.T) {
	t.Parallel()
	ss := start(t, 3, testserver.RedisOptions{})
	l := open1(t, "redlock://"+strings.Join(ss.addrs(), ",")+"?quarantine=off")
	h, err := l.Acquire(expect.Context(t), "n")
	must(t, err)
	awaitEverywhere(t, ss)
	ss.configure(t, "maxclients", "1")
	must(t, ss.each((*testserver.Redis).Pause))
	for i := range 40 { // for longer than node_timeout
		ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
		_, _ = l.TryAcquire(ctx, fmt.Sprint(i))
		<-ctx.Done()
		cancel()
	}
	must(t, ss.each((*testserver.Redis).Resume))
	must(t, h.Confirm(expect.Context(t)))
}

func TestRelease_MinHoldAtMaxMemory_IsKept(t *testing.T) {
	t.Parallel()
	ss := start(t, 1, testserver.RedisOptions{})
	l, c := open1(t, urlOf(ss.addrs(), "quarantine=off&max_ttl=1h"), lock.MinHold(time.Hour)), admin(t, ss[0].Addr())
	var held []*lock.Handle
	for i, opts := range [][]lock.Option{nil, {lock.Shared()}, {lock.Slots(2)}} {
		h, err := l.Acquire(expect.Context(t), fmt.Sprint(i), opts...)
		must(t, err)
		held = append(held, h)
	}
	ss.configure(t, "maxmemory", "1")
	for _, h := range held {
		must(t, errors.Join(h.Confirm(expect.Context(t)), h.Release(expect.Context(t))))
	}
	keys := c.Keys(t.Context(), "interlock:{*}").Val()
	if len(keys) < len(held) {
		t.Errorf("only %q are left", keys)
	}
	for _, key := range keys {
		if left := c.PTTL(t.Context(), key).Val(); left < time.Hour/2 {
			t.Errorf("%s ends in %v", key, left)
		}
	}
}

// After a restart, a new connection has to write the server's mark.
func TestConfirm_NewMarkAtMaxMemory_LockIsKept(t *testing.T) {
	t.Parallel()
	ss := start(t, 1, testserver.RedisOptions{})
	h, err := open1(t, urlOf(ss.addrs(), "quarantine=off")).Acquire(expect.Context(t), "n")
	must(t, err)
	c := admin(t, ss[0].Addr())
	must(t, c.Set(t.Context(), "interlock:~mark", "earlier 1", 0).Err())
	ss.configure(t, "maxmemory", "1")
	must(t, c.ClientKillByFilter(t.Context(), "type", "normal", "skipme", "yes").Err())
	within(t, 10*time.Second, "a renewal", func() bool { return h.Confirm(t.Context()) == nil })
}
