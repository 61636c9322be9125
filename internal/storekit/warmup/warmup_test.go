package warmup_test

import (
	"context"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/contract"
	"github.com/interlock-go/lock/internal/storekit/warmup"
)

func TestTTL(t *testing.T) {
	const s = time.Second
	with := func(opts ...lock.SetupOption) context.Context { return warmup.With(t.Context(), opts) }
	check := func(ctx context.Context, what string, want time.Duration) {
		if got := warmup.TTL(ctx, 2*s, 20*s); got != want {
			t.Errorf("%s: got %v, want %v", what, got, want)
		}
	}
	check(t.Context(), "no Locker", 0)
	check(with(), "the default, within the bounds", 20*s)
	check(with(lock.TTL(3*s), lock.TTL(5*s), lock.Grace(s)), "the last TTL, with Grace", 6*s)
	check(with(lock.TTL(s)), "too short", 0)
	check(with(lock.TTL(21*s)), "too long", 0)
	check(with(nil), "an invalid option", 0)
	check(contract.WithReadOnly(with()), "only to inspect", 0)
}

func TestDials(t *testing.T) {
	var ds warmup.Dials
	if ds.WasConnecting(time.Hour) {
		t.Error("connecting before the first attempt")
	}
	ds.BeginDial()
	ds.BeginDial()
	ds.EndDial()
	if !ds.WasConnecting(0) {
		t.Error("an attempt under way does not count")
	}
	ds.EndDial()
	if ds.WasConnecting(0) || !ds.WasConnecting(time.Hour) {
		t.Error("an attempt that has ended must count only within the given time")
	}
}
