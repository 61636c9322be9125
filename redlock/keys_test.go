package redlock

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func TestRawKeys(t *testing.T) {
	t.Parallel()
	ss, ctx := start(t, 1, testserver.RedisOptions{}), t.Context()
	l, c := open1(t, urlOf(ss.addrs(), "quarantine=off&raw_keys=true&fencing=counter&owner=me")), admin(t, ss[0].Addr())
	for _, key := range []string{"n", "n:queue", "n:holders", "token"} {
		must(t, c.Set(ctx, key, "a foreign secret", time.Minute).Err())
	}
	if _, err := l.TryAcquire(ctx, "n"); !errors.Is(err, lock.ErrHeld) || strings.Contains(err.Error(), "secret") {
		t.Errorf("held by another library: %v", err)
	}
	must(t, c.PExpire(ctx, "n", 200*time.Millisecond).Err())
	for _, kind := range []lock.Option{lock.WithToken(), lock.Shared(), lock.Slots(2)} {
		h, err := l.Acquire(expect.Context(t), "n", kind, lock.MaxWait(10*time.Second))
		must(t, err)
		if c.Exists(ctx, "n").Val() != 1 {
			t.Error("another library would get the lock")
		}
		if all, err := lock.Inspect(ctx, l, "n"); len(all) != 1 || all[0].Owner != "me" {
			t.Errorf("Inspect: %+v, %v", all, err)
		}
		must(t, h.Release(ctx))
	}
	if n := c.Exists(ctx, "n", "n:queue", "n:holders", "token").Val(); n != 3 {
		t.Errorf("%d keys exist, want the 3 of the application", n)
	}
	if _, err := l.TryAcquire(ctx, "~interlock:token"); !errors.Is(err, lock.ErrInvalid) {
		t.Errorf("a reserved name: %v", err)
	}
}
