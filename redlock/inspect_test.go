package redlock

import (
	"errors"
	"slices"
	"testing"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/base/ulid"
	"github.com/interlock-go/lock/internal/contract"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func TestInspect_HolderLosesAServerOfItsBareMajority(t *testing.T) {
	t.Parallel()
	ss := start(t, 3, testserver.RedisOptions{})
	ctx, s := t.Context(), reopen(t, ss.addrs(), "quarantine=off")
	must(t, expect.NewClaim(s, "n").Take(ctx))
	awaitEverywhere(t, ss)
	must(t, admin(t, ss[0].Addr()).Del(ctx, lockKey).Err())
	must(t, ss[1].Kill())
	if all, err := s.Inspect(ctx, "n"); !errors.Is(err, lock.ErrUnavailable) {
		t.Errorf("a lock that may be held: %+v, %v", all, err)
	}
	if all, err := s.Inspect(ctx, "other"); len(all) > 0 || err != nil {
		t.Errorf("a free lock: %+v, %v", all, err)
	}
	must(t, expect.NewClaim(s, "other").Take(ctx))
	for prefix, wantErr := range map[string]error{"": lock.ErrUnavailable, "other": nil} {
		var names []string
		var last error
		for e, err := range s.List(ctx, prefix) {
			if last = err; err == nil {
				names = append(names, e.Name)
			}
		}
		if !slices.Equal(names, []string{"other"}) || !errors.Is(last, wantErr) {
			t.Errorf("List of %q has %q and %v, want the other lock and %v", prefix, names, last, wantErr)
		}
	}
}

func TestList_HiddenLockIsUndecided_IsNoError(t *testing.T) {
	t.Parallel()
	ss := start(t, 3, testserver.RedisOptions{})
	ctx, s := t.Context(), reopen(t, ss.addrs(), "quarantine=off")
	must(t, ss[0].Kill())
	resumeLock := contract.ResumeLockPrefix + ulid.New()[:contract.IDLen-len(contract.DetachableMark)] + contract.DetachableMark
	for _, name := range []string{contract.CheckName(0), resumeLock} {
		must(t, expect.NewClaim(s, name).Take(ctx))
	}
	must(t, admin(t, ss[1].Addr()).FlushAll(ctx).Err())
	for e, err := range s.List(ctx, "") {
		t.Errorf("List has %+v, %v", e, err)
	}
}
