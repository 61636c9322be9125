package apitest

import (
	"context"
	"crypto/rand"
	"math"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/config"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
	"github.com/interlock-go/lock/leader"
	"github.com/interlock-go/lock/once"
)

func TestMaxWaitInURL_LimitsOnlyCallsThatDoNotLiftIt(t *testing.T) {
	const limit, heldFor = 2 * time.Second, 10*time.Minute + time.Second
	doAll := func(opts ...lock.Option) func(context.Context, lock.Locker) error {
		return func(ctx context.Context, l lock.Locker) error {
			return lock.DoAll(ctx, l, []string{"a", "n", "z"}, func(context.Context, lock.Handles) error { return nil }, opts...)
		}
	}
	for name, c := range map[string]struct {
		call func(context.Context, lock.Locker) error
		want time.Duration
	}{
		"Do":            {func(ctx context.Context, l lock.Locker) error { return lock.Do(ctx, l, "n", noWork) }, limit},
		"DoAll":         {doAll(), limit},
		"DoAll, lifted": {doAll(lock.MaxWait(math.MaxInt64)), heldFor},
		"Do, lifted": {func(ctx context.Context, l lock.Locker) error {
			return lock.Do(ctx, l, "n", noWork, lock.MaxWait(math.MaxInt64))
		}, heldFor},
		"leader.Run": {func(ctx context.Context, l lock.Locker) error {
			ctx, cancel := context.WithCancel(ctx)
			defer cancel()
			return leader.Run(ctx, l, "n", func(context.Context, leader.Term) error { cancel(); return nil })
		}, heldFor},
		"once.Loop": {func(ctx context.Context, l lock.Locker) error {
			ctx, cancel := context.WithCancel(ctx)
			defer cancel()
			return once.Loop(ctx, l, "n", once.Every(time.Hour), func(context.Context, once.Run) error { cancel(); return nil })
		}, heldFor},
	} {
		for _, second := range []string{"", "memory://" + rand.Text()} {
			t.Run(name, func(t *testing.T) {
				virtualtime.Test(t, func(t *testing.T) {
					url := "memory://" + rand.Text()
					set, err := config.Config{Lockers: map[string]config.Entry{
						"limited": {URL: config.Secret(url + "?max_wait=2s"), SecondURL: config.Secret(second), Purpose: config.Efficiency},
					}}.Open(t.Context())
					expect.OK(t, err)
					defer set.Close()
					l, err := set.Locker("limited")
					expect.OK(t, err)
					rival, err := lock.Open(t.Context(), url)
					expect.OK(t, err)
					defer rival.Close()
					h := must(t, rival)
					time.AfterFunc(heldFor, func() { h.Release(t.Context()) })

					began := time.Now()
					if err = c.call(t.Context(), l); c.want == limit {
						wantErr(t, "the call", err, lock.ErrHeld)
					} else {
						wantErr(t, "the call", err)
					}
					wantElapsed(t, began, c.want, c.want+100*time.Millisecond)
				})
			})
		}
	}
}

func TestMaxWaitInURL_NotAPositiveDuration_IsRefused(t *testing.T) {
	for _, value := range []string{"0", "0s", "-1s", "5", "forever"} {
		wantErr(t, value, errorOf(lock.Open(expect.Context(t), "memory://?max_wait="+value)), lock.ErrInvalid)
	}
}
