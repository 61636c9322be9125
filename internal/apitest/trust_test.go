package apitest

import (
	"context"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
)

func TestDeadline_SlowReplies_CountsFromEachRequestLessTheMargin(t *testing.T) {
	for name, path := range map[string]func(*fake) driver.Store{
		"inline":  func(f *fake) driver.Store { return prompt{f} },
		"batched": func(f *fake) driver.Store { return f },
	} {
		virtualtime.Test(t, func(t *testing.T) {
			f, sent := newFake(), make(chan time.Time, 10)
			slowly := func() error { sent <- time.Now(); time.Sleep(time.Second); return nil }
			f.acquire = func(context.Context, *driver.Claim) error { return slowly() }
			f.renew = func(context.Context, time.Duration) error { return slowly() }
			l, _ := on(t, path(f))
			h := must(t, l, lock.TTL(100*time.Second))
			check := func(what string) {
				from := <-sent
				time.Sleep(2 * time.Second)
				if got, want := h.Deadline().Sub(from), 99*time.Second-f.Traits().Slack; got != want {
					t.Errorf("%s %s: trust lasts %v from the request, want %v", name, what, got, want)
				}
			}
			check("Acquire")
			wantErr(t, "Confirm", h.Confirm(t.Context()))
			check("Confirm")
			check("renewal")
		})
	}
}

func TestDeadline_StoreReportsTimeLeft_IsWithinTTLAndExcludesGrace(t *testing.T) {
	for left, want := range map[time.Duration]time.Duration{time.Hour: 30 * time.Second, 30 * time.Second: 20 * time.Second} {
		virtualtime.Test(t, func(t *testing.T) {
			l, _ := on(t, edited{newFake(), func(c *driver.Claim) { c.Left = left }})
			if got := time.Until(must(t, l, lock.Grace(10*time.Second)).Deadline()); got >= want {
				t.Errorf("with %v left at the store, trust lasts %v, want less than %v", left, got, want)
			}
		})
	}
}

// edited is a fake that passes each claim, with its answer, to edit.
type edited struct {
	*fake
	edit func(*driver.Claim)
}

func (e edited) Do(ctx context.Context, claims []*driver.Claim) {
	e.fake.Do(ctx, claims)
	for _, c := range claims {
		e.edit(c)
	}
}

func TestDeadline_MaxHoldBelowTTL_IsItsEnd(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		l, _ := on(t, newFake())
		if got := time.Until(must(t, l, lock.MaxHold(time.Second)).Deadline()); got != time.Second {
			t.Errorf("Deadline is in %v, want 1s", got)
		}
	})
}

// After a suspend the reply can arrive before the scheduler has noticed the end of trust.
func TestRenew_ReplyAfterTheEndOfTrust_LockStaysLost(t *testing.T) {
	for _, confirm := range []bool{false, true} {
		virtualtime.Test(t, func(t *testing.T) {
			f := newFake()
			l, suspend := on(t, f)
			held := make(chan *lock.Handle, 1)
			f.renew = func(context.Context, time.Duration) error {
				if synctest.Wait(); len(held) > 0 {
					suspend(time.Until((<-held).Deadline()))
				}
				return nil
			}
			h := must(t, l)
			held <- h
			time.Sleep(1500 * time.Millisecond)
			if confirm {
				wantErr(t, "Confirm", h.Confirm(t.Context()), lock.ErrLost)
			}
			time.Sleep(lock.DefaultTTL / 3)
			wantErr(t, "Err", h.Err(), lock.ErrLost)
		})
	}
}

func TestHandle_FirstCallAfterASuspend_ReportsTheLoss(t *testing.T) {
	for name, call := range map[string]func(context.Context, *lock.Handle) error{
		"Context": func(_ context.Context, h *lock.Handle) error { return context.Cause(h.Context()) },
		"Release": func(ctx context.Context, h *lock.Handle) error { return h.Release(ctx) },
		"Confirm": func(ctx context.Context, h *lock.Handle) error { return h.Confirm(ctx) },
	} {
		virtualtime.Test(t, func(t *testing.T) {
			f := newFake()
			l, suspend := on(t, f)
			h := must(t, l)
			synctest.Wait()
			suspend(lock.DefaultTTL)
			wantErr(t, name, call(t.Context(), h), lock.ErrLost)
			if _, renewals, _ := f.counts(); renewals > 0 {
				t.Errorf("%s renewed a lost lock", name)
			}
		})
	}
}

func TestContext_Suspend_EndsWithinATenthOfTheTTL(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		l, suspend := on(t, newFake())
		ctx := must(t, l, lock.TTL(time.Second), lock.NoRenew()).Context()
		synctest.Wait()
		suspend(time.Second)
		time.Sleep(101 * time.Millisecond)
		wantErr(t, "Context", context.Cause(ctx), lock.ErrLost)
	})
}

func TestDo_LostBeforeTheFunctionBegins_DoesNotRunIt(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		f := newFake()
		l, _ := on(t, f, lock.Observe(func(_ context.Context, e lock.Event) {
			if e.Kind == lock.EventWait {
				f.requests[0].Lost(driver.ErrTaken)
			}
		}))
		wantErr(t, "Do", lock.Do(t.Context(), l, "n", func(context.Context, *lock.Handle) error {
			t.Error("the function ran")
			return nil
		}), lock.ErrLost)
	})
}

func TestConfirm_LockIsGone_ContextEnds(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		f := newFake()
		f.renew = func(context.Context, time.Duration) error { return lock.ErrLost }
		l, _ := on(t, f)
		h := must(t, l)
		ctx := h.Context()
		wantErr(t, "Confirm", h.Confirm(t.Context()), lock.ErrLost)
		wantErr(t, "Context", context.Cause(ctx), lock.ErrLost)
	})
}

func TestExtend_ShorterTTL_LossIsFoundWithinIt(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		f := newFake()
		f.renew = func(context.Context, time.Duration) error {
			if _, renewals, _ := f.counts(); renewals > 1 {
				return lock.ErrLost
			}
			return nil
		}
		l, _ := on(t, f)
		h := must(t, l)
		wantErr(t, "Extend", h.Extend(t.Context(), time.Second))
		time.Sleep(time.Second)
		wantErr(t, "Err", h.Err(), lock.ErrLost)
	})
}

func TestContext_NoRenewOnAStoreWithoutExpiry_EndsWithinTheTTL(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		f := newFake()
		f.guarantees.Ends = lock.EndsSession
		l, _ := on(t, f)
		ctx := must(t, l, lock.NoRenew()).Context()
		time.Sleep(lock.DefaultTTL)
		wantErr(t, "Context", context.Cause(ctx), lock.ErrLost)
	})
}

func TestConfirm_AcquisitionsUseAllCalls_DoesNotWait(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		f := newFake()
		f.acquire = func(context.Context, *driver.Claim) error { time.Sleep(time.Second); return nil }
		l, _ := on(t, f)
		h := must(t, l)
		for i := range 100 {
			go l.TryAcquire(t.Context(), "other"+strconv.Itoa(i))
		}
		synctest.Wait()
		began := time.Now()
		if err := h.Confirm(t.Context()); err != nil || time.Since(began) > 0 {
			t.Errorf("Confirm: %v after %v", err, time.Since(began))
		}
	})
}

func TestRenew_CallHangs_IsRepeatedAfterASixthOfTheTTL(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		f := newFake()
		f.renew = func(ctx context.Context, _ time.Duration) error { <-ctx.Done(); return errAnything }
		l, _ := on(t, f)
		must(t, l, lock.TTL(6*time.Second))
		time.Sleep(3*time.Second + time.Millisecond)
		if _, renewals, _ := f.counts(); renewals < 2 {
			t.Errorf("%d renewals in half of the TTL, want at least 2", renewals)
		}
	})
}

func TestRelease_OnTheCallersGoroutine_ContextEndsBeforeTheStoreIsAsked(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		f := newFake()
		l, _ := on(t, prompt{f})
		h := must(t, l)
		ctx := h.Context()
		var cause error
		f.release = func(context.Context) error { cause = context.Cause(ctx); return nil }
		wantErr(t, "Release", h.Release(t.Context()))
		wantErr(t, "the Context during the request", cause, lock.ErrReleased)
	})
}
