package redlock

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/testserver"
)

// Two rivals have one server each, and are slow to give it up. Nobody holds the lock.
func TestSplitVoteIsNotErrHeld(t *testing.T) {
	t.Parallel()
	ss, ctx := start(t, 3, testserver.RedisOptions{}), t.Context()
	l := open1(t, urlOf(ss.addrs(), "quarantine=off"))
	first, second := admin(t, ss[0].Addr()), admin(t, ss[1].Addr())
	must(t, first.Set(ctx, lockKey, "FIRST 1-1 first", time.Minute).Err())
	must(t, second.Set(ctx, lockKey, "SECOND 2-1 second", time.Minute).Err())
	if _, err := l.TryAcquire(ctx, "n"); !errors.Is(err, lock.ErrUnavailable) || errors.Is(err, lock.ErrHeld) {
		t.Errorf("while the vote stays split: %v", err)
	}
	must(t, second.PExpire(ctx, lockKey, 400*time.Millisecond).Err())
	tryLock(t, l, "n")
}

func TestHolderWithBareMajorityIsErrHeld(t *testing.T) {
	t.Parallel()
	ss, ctx := start(t, 3, testserver.RedisOptions{}), t.Context()
	l := open1(t, urlOf(ss.addrs(), "quarantine=off"))
	for i, addr := range ss[:2].addrs() { // the second entry is a refill
		must(t, admin(t, addr).Set(ctx, lockKey, fmt.Sprintf("HOLDER 1-%d holder", i+1), time.Minute).Err())
	}
	wantHeld(t, l)
	must(t, ss[1].Kill())
	wantHeld(t, l)
}

func wantHeld(t *testing.T, l lock.Locker, opts ...lock.Option) {
	t.Helper()
	if _, err := l.TryAcquire(t.Context(), "n", opts...); !errors.Is(err, lock.ErrHeld) {
		t.Fatalf("TryAcquire: %v, want ErrHeld", err)
	}
}
