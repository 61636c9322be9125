package apitest

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
	"github.com/interlock-go/lock/locktest"
)

// underCart calls fn under the lock "outer" of one Locker, and cartNames of another.
func underCart(t *testing.T, outer, inner lock.Locker, fn func(ctx context.Context)) {
	lock.Do(t.Context(), outer, "outer", func(ctx context.Context, _ *lock.Handle) error {
		return lock.DoAll(ctx, inner, cartNames, func(ctx context.Context, _ lock.Handles) error {
			fn(ctx)
			return nil
		})
	})
}

func TestConfirm_AnyLockIsLostUnnoticed_ReturnsItsLoss(t *testing.T) {
	for _, name := range append([]string{"outer"}, cartNames...) {
		for _, derive := range []func(context.Context) context.Context{context.WithoutCancel, func(ctx context.Context) context.Context { return ctx }} {
			virtualtime.Test(t, func(t *testing.T) {
				l := locktest.New(t)
				var before, after error
				inner := l.Another()
				underCart(t, l, inner, func(ctx context.Context) {
					before = lock.Confirm(derive(ctx))
					reconnectOuter, reconnectInner := l.CutOff(l), l.CutOff(inner)
					l.Lose(name)
					reconnectOuter()
					reconnectInner()
					synctest.Wait()
					expect.OK(t, ctx.Err())
					after = lock.Confirm(derive(ctx))
				})
				wantErr(t, "before the loss", before)
				if wantErr(t, "after the loss", after, lock.ErrLost); after != nil && !strings.HasPrefix(after.Error(), `confirm "`+name+`"`) {
					t.Errorf("%v does not name %q", after, name)
				}
			})
		}
	}
}

func TestConfirm_SlowOrSilentStore_AsksAllAtOnce(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		outer, inner := locktest.New(t), locktest.New(t)
		var slow, silent error
		underCart(t, outer, inner, func(ctx context.Context) {
			outer.Delay(time.Second)
			inner.Delay(time.Second)
			began := time.Now()
			slow = lock.Confirm(ctx)
			wantElapsed(t, began, time.Second, time.Second)
			outer.Away(true)
			silent = lock.Confirm(ctx)
			outer.Away(false)
		})
		wantErr(t, "slow", slow)
		wantErr(t, "silent", silent, lock.ErrUnavailable)
	})
}

func TestConfirm_InnerDoHasReturned_IsReleased(t *testing.T) {
	l := locktest.New(t)
	expect.OK(t, lock.Do(expect.Context(t), l, "outer", func(ctx context.Context, _ *lock.Handle) error {
		var inner context.Context
		expect.OK(t, lock.TryDo(ctx, l, "inner", func(ctx context.Context, _ *lock.Handle) error {
			inner = ctx //nolint:fatcontext // it is no loop
			return nil
		}))
		wantErr(t, "the inner ctx", lock.Confirm(inner), lock.ErrReleased)
		wantErr(t, "the inner ctx without its end", lock.Confirm(context.WithoutCancel(inner)), lock.ErrReleased)
		return lock.Confirm(ctx)
	}))
}

func TestConfirm_LockOutlivesTheOneAroundIt_IsConfirmed(t *testing.T) {
	l := locktest.New(t)
	var h *lock.Handle
	expect.OK(t, lock.TryDo(t.Context(), l, "outer", func(ctx context.Context, _ *lock.Handle) (err error) {
		h, err = l.TryAcquire(ctx, "inner")
		return err
	}))
	wantErr(t, "Confirm", lock.Confirm(h.Context()))
}

func TestConfirm_NoLock_Fails(t *testing.T) {
	var none context.Context
	wantErr(t, "no Context", lock.Confirm(none), lock.ErrInvalid)
	wantErr(t, "no lock", lock.Confirm(t.Context()), lock.ErrInvalid)
	joined, cancel := lock.Handles{nil, nil}.Join(t.Context())
	defer cancel()
	wantErr(t, "nil Handles", lock.Confirm(joined), lock.ErrReleased)
}
