package batcher_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/engine/batcher"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
)

// scripted is a store that calls itself for each claim.
type scripted func(context.Context, *driver.Claim)

func (s scripted) Do(ctx context.Context, claims []*driver.Claim) {
	for _, c := range claims {
		s(ctx, c)
	}
}

func (scripted) Traits() driver.Traits { return driver.Traits{} }
func (scripted) Close() error          { return nil }

// start returns a Batcher that makes one call at a time, and the owners that it passes to orphan.
func (s scripted) start(t *testing.T, traits driver.Traits) (*batcher.Batcher, <-chan any) {
	orphans := make(chan any, 10)
	return batcher.New(t.Context(), s, traits, batcher.Limit{Calls: 1, WithSlow: 1}, func(o any) { orphans <- o }), orphans
}

// grantsAfter returns a store that ignores ctx.
func grantsAfter(d time.Duration) scripted {
	return func(_ context.Context, c *driver.Claim) {
		time.Sleep(d)
		c.State = driver.Granted
	}
}

func request(op driver.Op, name string) *batcher.Request {
	return &batcher.Request{Claim: driver.Claim{Op: op, Name: name}, Timeout: 4 * time.Second, Owner: name, OnDone: func(*driver.Claim) {}}
}

func inlineAndBatched(t *testing.T, test func(*testing.T, driver.Traits)) {
	for name, traits := range map[string]driver.Traits{"inline": {Prompt: true}, "batched": {Batch: 8}} {
		t.Run(name, func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) { test(t, traits) })
		})
	}
}

func TestDo_SlowReply_SentIsTheTimeOfTheRequest(t *testing.T) {
	inlineAndBatched(t, func(t *testing.T, traits driver.Traits) {
		b, _ := grantsAfter(time.Second).start(t, traits)
		r := request(driver.Take, "n")
		for range 2 {
			began := driver.Now()
			expect.OK(t, b.Do(t.Context(), t.Context(), r))
			if late := r.Claim.Sent.Mono() - began.Mono(); late != 0 {
				t.Errorf("Sent is %v after the request", late)
			}
		}
	})
}

func TestSend_SharedCall_SentIsItsBeginning(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		b, _ := grantsAfter(time.Second).start(t, driver.Traits{Batch: 8})
		began, requests := driver.Now(), []*batcher.Request{request(driver.Renew, "a"), request(driver.Renew, "b")}
		b.Send(requests...)
		synctest.Sleep(3 * time.Second)
		for _, r := range requests {
			if late := r.Claim.Sent.Mono() - began.Mono(); late != 0 {
				t.Errorf("Sent of %s is %v after the request", r.Claim.Name, late)
			}
		}
	})
}

func TestDo_NoReply_EarlierAnswerIsCleared(t *testing.T) {
	inlineAndBatched(t, func(t *testing.T, traits driver.Traits) {
		b, _ := scripted(func(ctx context.Context, _ *driver.Claim) { <-ctx.Done() }).start(t, traits)
		began, r := time.Now(), request(driver.Take, "n")
		r.Claim.Answer = driver.Answer{State: driver.Held, Token: 7, Left: time.Hour}
		expect.OK(t, b.Do(t.Context(), t.Context(), r))
		if took := time.Since(began); r.Claim.Answer != (driver.Answer{}) || took < r.Timeout || took > r.Timeout*5/4 {
			t.Errorf("the answer is %+v after %v, want none after the timeout", r.Claim.Answer, took)
		}
	})
}

func TestDoInline_CtxOrQuitEnds_CallEnds(t *testing.T) {
	for name, store := range map[string]scripted{
		"Done": func(ctx context.Context, _ *driver.Claim) { <-ctx.Done() },
		"Err": func(ctx context.Context, _ *driver.Claim) {
			for i := 0; i < 100 && ctx.Err() == nil; i++ {
				time.Sleep(30 * time.Millisecond)
			}
		},
	} {
		for i, which := range []string{"ctx", "quit"} {
			virtualtime.Test(t, func(t *testing.T) {
				b, _ := store.start(t, driver.Traits{Prompt: true})
				short, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				began, contexts := time.Now(), []context.Context{short, t.Context()}
				sent := b.DoInline(contexts[i], contexts[1-i], request(driver.Take, "n"))
				if took := time.Since(began); !sent || took > 1100*time.Millisecond {
					t.Errorf("%s ends after 1s, the store uses %s: DoInline is %v after %v", which, name, sent, took)
				}
			})
		}
	}
}

// A client such as pgx closes its connection, with all locks on it, if ctx ends during a request.
func TestDo_CallerLeaves_CallGoesOnAndIsOrphanedAfterwards(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		b, orphans := scripted(func(ctx context.Context, _ *driver.Claim) {
			time.Sleep(2 * time.Second)
			if ctx.Err() != nil {
				t.Error("the caller's ctx ended the call")
			}
		}).start(t, driver.Traits{})
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := b.Do(ctx, t.Context(), request(driver.Take, "n")); err == nil || len(orphans) != 0 {
			t.Errorf("Do: %v, with %d orphans during the call", err, len(orphans))
		}
		if time.Sleep(time.Second); len(orphans) != 1 {
			t.Errorf("%d orphans after the call, want 1", len(orphans))
		}
	})
}

// Its cleanup has begun, so nothing would free the lock.
func TestDo_CallerLeavesTheQueue_ClaimIsNeverSent(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		b, orphans := grantsAfter(time.Second).start(t, driver.Traits{})
		b.Send(request(driver.Take, "in flight"), request(driver.Take, "queued"))
		quit, cancel := context.WithCancel(t.Context())
		cancel()
		r := request(driver.Take, "n")
		err := b.Do(t.Context(), quit, r)
		b.Send(request(driver.Take, "later"))
		synctest.Sleep(5 * time.Second)
		if err == nil || len(orphans) != 1 || !r.Claim.Sent.IsZero() {
			t.Errorf("Do: %v, with %d orphans and the claim %+v", err, len(orphans), r.Claim)
		}
	})
}

// descheduled is a Context whose caller pauses in Done.
type descheduled struct{ context.Context }

func (c descheduled) Done() <-chan struct{} {
	time.Sleep(time.Millisecond)
	return c.Context.Done()
}

func TestDo_ReplyAndQuitTogether_CallerGetsTheClaim(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		b, orphans := grantsAfter(0).start(t, driver.Traits{})
		quit, cancel := context.WithCancel(t.Context())
		cancel()
		for range 64 { // select chooses between the two at random
			if err := b.Do(t.Context(), descheduled{quit}, request(driver.Take, "n")); err != nil || len(orphans) > 0 {
				t.Fatalf("Do after the grant has arrived: %v, with %d orphans", err, len(orphans))
			}
		}
	})
}

func TestSend_StuckCall_OnlyARenewalFailsEarly(t *testing.T) {
	for op, want := range map[driver.Op]driver.Answer{driver.Renew: {Err: batcher.ErrStuck}, driver.Free: {State: driver.Granted}} {
		virtualtime.Test(t, func(t *testing.T) {
			b, _ := grantsAfter(10*time.Second).start(t, driver.Traits{})
			r, answers := request(op, "n"), make(chan driver.Answer, 2)
			r.OnDone = func(c *driver.Claim) { answers <- c.Answer }
			b.Send(r)
			if time.Sleep(11 * time.Second); len(answers) != 1 {
				t.Fatalf("operation %d: %d calls of OnDone, want 1", op, len(answers))
			}
			if got := <-answers; got != want {
				t.Errorf("operation %d: the answer is %+v, want %+v", op, got, want)
			}
		})
	}
}

func TestSend_Backlog_ReleaseGoesBeforeAcquisition(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		b, _ := grantsAfter(time.Second).start(t, driver.Traits{})
		take, free := request(driver.Take, "n"), request(driver.Free, "n")
		b.Send(take, free)
		synctest.Sleep(3 * time.Second)
		if d := take.Claim.Sent.Mono() - free.Claim.Sent.Mono(); d != time.Second {
			t.Errorf("the Take was sent %v after the Free, want 1s", d)
		}
	})
}
