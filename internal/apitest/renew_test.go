package apitest

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
)

// lagFake confirms at each renewal what was sent before the one before.
type lagFake struct {
	*fake
	sent []driver.Instant
}

func (b *lagFake) Do(ctx context.Context, claims []*driver.Claim) {
	b.fake.Do(ctx, claims)
	b.mu.Lock()
	defer b.mu.Unlock()
	if claims[0].Op == driver.Renew {
		for _, c := range claims {
			c.From = b.sent[len(b.sent)-1]
		}
		b.sent = append(b.sent, driver.Now())
	}
}

// Where an answer confirms an earlier request only, trust counts from that.
func TestRenewalConfirmsAnEarlierRequest(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		b := &lagFake{fake: newFake(), sent: []driver.Instant{driver.Now()}}
		l, _ := on(t, b)
		const ttl = 6 * time.Second
		h := must(t, l, lock.TTL(ttl))
		// proven is what the last answer proves: all but the last request.
		proven := func() (requests int, until time.Duration) {
			b.mu.Lock()
			defer b.mu.Unlock()
			requests = len(b.sent)
			return requests, b.sent[max(requests-2, 0)].Add(ttl).Sub(driver.Now())
		}
		requests := 0
		for range 20 {
			synctest.Sleep(ttl / 6)
			var until time.Duration
			requests, until = proven()
			if left := time.Until(h.Deadline()); left > until {
				t.Errorf("after %d requests the handle has %v left, the store %v", requests, left, until)
			}
			if err := h.Err(); err != nil {
				t.Fatalf("after %d requests: %v", requests, err)
			}
		}
		if requests < 10 || requests > 21 {
			t.Errorf("%d requests in 20 sixths of the TTL", requests)
		}
		if err := h.Extend(t.Context(), ttl); err != nil {
			t.Fatal(err)
		}
		if _, until := proven(); time.Until(h.Deadline()) > until {
			t.Errorf("after Extend the handle has %v left, the store %v", time.Until(h.Deadline()), until)
		}
	})
}

func TestManyHeldLocks(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		const n, ttl, batchMost = 2000, 6 * time.Second, 256
		b := newFake()
		b.batch = 256
		l, _ := on(t, b)
		ctx := t.Context()
		must(t, l)
		before := runtime.NumGoroutine()
		var m0, m1 runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m0)
		handles := make([]*lock.Handle, n)
		for i := range handles {
			var err error
			if handles[i], err = l.Acquire(ctx, fmt.Sprint("n", i), lock.TTL(ttl)); err != nil {
				t.Fatal(err)
			}
		}
		runtime.GC()
		runtime.ReadMemStats(&m1)
		if more := runtime.NumGoroutine() - before; more > 20 {
			t.Errorf("%d goroutines for %d locks", more, n)
		}
		t.Logf("%d bytes of heap per held lock, the fake's Request of it included", (m1.HeapAlloc-m0.HeapAlloc)/n)
		time.Sleep(10 * ttl)
		for _, h := range handles {
			if err := h.Err(); err != nil {
				t.Fatal(err)
			}
		}
		b.mu.Lock()
		defer b.mu.Unlock()
		renewed := 0
		for i, size := range b.sizes {
			renewed += size
			if size > batchMost {
				t.Errorf("a call with %d leases", size)
			}
			if i > 0 && b.times[i].Sub(b.times[i-1]) < 10*time.Millisecond && size+b.sizes[i-1] > 2*batchMost {
				t.Errorf("calls %d and %d came together", i-1, i)
			}
		}
		if calls := len(b.sizes); calls > 31*(n/batchMost+5) {
			t.Errorf("%d calls for %d renewals", calls, renewed)
		}
		if renewed < 27*n || renewed > 34*n {
			t.Errorf("%d renewals of %d locks in 30 thirds of the TTL", renewed, n)
		}
		t.Logf("%d calls, %d renewals", len(b.sizes), renewed)
	})
}

func TestFewLocksShareOneCall(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		b := newFake()
		b.batch = 256
		l, _ := on(t, b)
		for i := range 100 {
			if _, err := l.Acquire(t.Context(), fmt.Sprint("n", i), lock.TTL(6*time.Second)); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Millisecond)
		}
		time.Sleep(59 * time.Second)
		b.mu.Lock()
		defer b.mu.Unlock()
		if calls := len(b.sizes); calls > 62 {
			t.Errorf("%d calls in 30 thirds of the TTL, want two each", calls)
		}
	})
}

func TestHungRenewalEndsTrustInTime(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		f := newFake()
		hung := make(chan struct{})
		f.renew = func(context.Context, time.Duration) error { <-hung; return nil } // obeys no ctx
		l, _ := on(t, f)
		began := time.Now()
		h := must(t, l, lock.TTL(tenTTL))
		<-h.Context().Done()
		if took := time.Since(began); took != tenTrust {
			t.Errorf("Context ended after %v, want %v", took, tenTrust)
		}
		if causeOf(context.Cause(h.Context())) != lock.CauseExpired {
			t.Errorf("cause %v", context.Cause(h.Context()))
		}
		if _, n, _ := f.counts(); n < 4 || n > 10 {
			t.Errorf("%d renewals were sent while none was answered, want 4 to 10", n)
		}
		close(hung) // the answers come at last, and say nil
		synctest.Wait()
		wantErr(t, "Err after late answers", h.Err(), lock.ErrLost)
		wantErr(t, "Release", h.Release(t.Context()), lock.ErrLost)
	})
}

func TestOutageShorterThanTTL(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		f := newFake()
		began := time.Now()
		f.renew = func(context.Context, time.Duration) error {
			if since := time.Since(began); since > 3*time.Second && since < 9800*time.Millisecond {
				return errAway
			}
			return nil
		}
		l, _ := on(t, f)
		h := must(t, l, lock.TTL(tenTTL))
		time.Sleep(60 * time.Second)
		wantErr(t, "Err", h.Err())
		wantErr(t, "Release", h.Release(t.Context()))
	})
}

func TestShortSuspendIsSurvivedByRenewal(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		f := newFake()
		l, jump := on(t, f)
		h := must(t, l, lock.TTL(tenTTL))
		time.Sleep(time.Second)
		jump(7 * time.Second) // trust has 1.9 s left, and the next tick comes in 1 s
		time.Sleep(time.Minute)
		wantErr(t, "Err", h.Err())
		if _, n, _ := f.counts(); n < 15 {
			t.Errorf("%d renewals in a minute of TTL/3", n)
		}
	})
}

// Where the store is so far away that its grant took half of the time to live, there is
// time for one renewal, if that is sent at once.
func TestLateGrantIsRenewedAtOnce(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		f := newFake()
		f.acquire = func(context.Context, *driver.Claim) error { time.Sleep(3 * time.Second); return nil }
		f.renew = func(context.Context, time.Duration) error { time.Sleep(2 * time.Second); return nil }
		l, _ := on(t, f)
		for range 6 { // renewals are on a grid, and this one must not wait for it
			h := must(t, l, lock.TTL(6*time.Second))
			time.Sleep(12*time.Second + 150*time.Millisecond)
			wantErr(t, "Err", h.Err())
			wantErr(t, "Release", h.Release(t.Context()))
		}
		time.Sleep(2 * time.Second) // of the last renewal
	})
}

func TestRenewalSaysLost(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		f := newFake()
		f.renew = func(context.Context, time.Duration) error { return lock.ErrLost }
		l, _ := on(t, f)
		began := time.Now()
		h := must(t, l, lock.TTL(9*time.Second))
		<-h.Context().Done()
		if took := time.Since(began); took > 3*time.Second {
			t.Errorf("told after %v, want at the first renewal, by TTL/3", took)
		}
		if causeOf(h.Err()) != lock.CauseTaken {
			t.Errorf("Err %v", h.Err())
		}
	})
}

func TestNoRenewEndsAfterOneTTL(t *testing.T) {
	for _, ends := range []lock.Ends{lock.EndsClock, lock.EndsProcess} {
		virtualtime.Test(t, func(t *testing.T) {
			f := newFake()
			f.guarantees.Ends = ends
			l, _ := on(t, f)
			began := time.Now()
			h := must(t, l, lock.TTL(tenTTL), lock.NoRenew())
			<-h.Context().Done()
			if took := time.Since(began); took != tenTrust {
				t.Errorf("%v: ended after %v, want %v", ends, took, tenTrust)
			}
			synctest.Wait()
			if _, _, n := f.counts(); n != 0 {
				t.Errorf("%v: released under work that may still run", ends)
			}
			time.Sleep(time.Second)
			if _, renewals, n := f.counts(); n != 1 || renewals != 0 {
				t.Errorf("%v: %d releases, %d renewals, want 1 and 0 after the TTL", ends, n, renewals)
			}
		})
	}
}

// A store may grant a lock for a moment only, until the first renewal. Where none
// follows, the whole time to live is asked for before Acquire returns.
func TestNoRenewOutlivesAGrantForAMoment(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		f := newFake()
		f.acquire = func(_ context.Context, c *driver.Claim) error {
			c.State, c.Left = driver.Granted, 500*time.Millisecond
			return nil
		}
		l, _ := on(t, f)
		began := time.Now()
		h := must(t, l, lock.TTL(tenTTL), lock.NoRenew())
		<-h.Context().Done()
		if took := time.Since(began); took != tenTrust {
			t.Errorf("ended after %v, want %v", took, tenTrust)
		}
	})
}

func TestExtend(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		f := newFake()
		l, _ := on(t, f)
		h := must(t, l, lock.TTL(tenTTL), lock.NoRenew())
		time.Sleep(time.Second)
		wantErr(t, "Extend", h.Extend(t.Context(), time.Minute))
		if got := time.Until(h.Deadline()); got != time.Minute-602*time.Millisecond {
			t.Errorf("trusted for %v more", got)
		}
		// No renewal takes back what was confirmed, with an answer or without.
		wantErr(t, "a shorter Extend", h.Extend(t.Context(), 5*time.Second))
		f.renew = func(context.Context, time.Duration) error { return errAway }
		wantErr(t, "Extend without answer", h.Extend(t.Context(), 5*time.Second), lock.ErrUnavailable)
		if got := time.Until(h.Deadline()); got != time.Minute-602*time.Millisecond {
			t.Errorf("trusted for %v after shorter ones", got)
		}
		f.renew = nil
		wantErr(t, "Extend after one without answer", h.Extend(t.Context(), 2*time.Minute))
		if got := time.Until(h.Deadline()); got < time.Minute {
			t.Errorf("trusted for %v after Extend by 2m", got)
		}
		wantErr(t, "zero", h.Extend(t.Context(), 0), lock.ErrInvalid)
		wantErr(t, "too long", h.Extend(t.Context(), 2*time.Hour), lock.ErrInvalid)
		wantErr(t, "microseconds", h.Extend(t.Context(), time.Second+time.Microsecond), lock.ErrInvalid)
		time.Sleep(2 * time.Minute)
		n := len(f.renewals)
		wantErr(t, "after the end", h.Extend(t.Context(), tenTTL), lock.ErrLost)
		if len(f.renewals) != n {
			t.Error("a lock that ran out was renewed")
		}
	})
}

// A renewal that had no answer is forgotten with the next that has one.
func TestExtendAfterAnUnansweredRenewal(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		f := newFake()
		f.renew = func(context.Context, time.Duration) error {
			if _, n, _ := f.counts(); n == 1 {
				return errAnything
			}
			return nil
		}
		l, _ := on(t, f)
		h := must(t, l, lock.TTL(time.Second))
		time.Sleep(time.Second)
		wantErr(t, "Extend", h.Extend(t.Context(), time.Minute))
		_, before, _ := f.counts()
		for range 100 {
			time.Sleep(6 * time.Second)
			if left := time.Until(h.Deadline()); left < 30*time.Second {
				t.Fatalf("%v left, with a TTL of a minute", left)
			}
		}
		if _, n, _ := f.counts(); n-before > 40 {
			t.Errorf("%d renewals in 10 minutes, want one in 20 s", n-before)
		}
	})
}

func TestExtendWhereTheTTLIsFixed(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		f := newFake()
		f.guarantees.Extend = false
		l, _ := on(t, f)
		h := must(t, l, lock.TTL(tenTTL))
		wantErr(t, "same TTL", h.Extend(t.Context(), tenTTL))
		wantErr(t, "another TTL", h.Extend(t.Context(), 2*tenTTL), lock.ErrUnsupported)
	})
}

// A client that never comes back from some calls takes no lock away, as long as
// others are answered.
func TestRenewalsThatHangAreNotTheEnd(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		f := newFake()
		hang := make(chan struct{})
		defer close(hang)
		renewals := 0
		f.renew = func(context.Context, time.Duration) error {
			f.mu.Lock()
			renewals++
			n := renewals
			f.mu.Unlock()
			if n <= 3 {
				<-hang
			}
			return nil
		}
		l, _ := on(t, f)
		h := must(t, l, lock.TTL(tenTTL))
		time.Sleep(10 * tenTTL)
		wantErr(t, "after three renewals that hang", h.Err())
	})
}

// A store may grant a waiter the lock for a moment. One renewal that hangs does not lose
// it.
func TestHungRenewalOfAGrantForAMoment(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		f := newFake()
		hang := make(chan struct{})
		defer close(hang)
		f.acquire = func(_ context.Context, c *driver.Claim) error {
			c.State = driver.Queued
			return &lock.HeldError{}
		}
		f.wait = func(_ context.Context, c *driver.Claim) {
			c.Answer = driver.Answer{State: driver.Granted, Left: time.Second}
		}
		f.renew = func(context.Context, time.Duration) error {
			if _, n, _ := f.counts(); n == 1 {
				<-hang
			}
			return nil
		}
		l, _ := on(t, f)
		h := must(t, l, lock.TTL(30*time.Second))
		time.Sleep(5 * time.Second)
		wantErr(t, "after one renewal that hangs", h.Err())
	})
}

func TestConfirmSaysWhyTheLockIsLost(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		l, _ := on(t, sessionless{newFake()})
		h := must(t, l)
		if err := h.Confirm(t.Context()); causeOf(err) != lock.CauseSessionEnded {
			t.Error(err)
		}
	})
}

// sessionless answers each renewal that the session has ended.
type sessionless struct{ *fake }

func (f sessionless) Do(ctx context.Context, claims []*driver.Claim) {
	if c := claims[0]; c.Op == driver.Renew {
		c.Answer = driver.Answer{State: driver.Gone, Err: driver.ErrSessionEnded}
		return
	}
	f.fake.Do(ctx, claims)
}

// The ctx of a call may come from another lock, and end with that one's loss. That says nothing
// about this lock.
func TestAnotherLocksLossIsNotOurs(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		f := newFake()
		l, _ := on(t, f)
		h := must(t, l)
		ctx, cancel := context.WithCancelCause(t.Context())
		f.renew = func(context.Context, time.Duration) error {
			cancel(&lock.LostError{Name: "other", Cause: lock.CauseTaken})
			time.Sleep(time.Second)
			return nil
		}
		for range 2 { // while it waits for the answer, and with a ctx that has ended
			err := h.Confirm(ctx)
			wantErr(t, "Confirm", err, context.Canceled)
			if errors.Is(err, lock.ErrLost) || h.Err() != nil {
				t.Errorf("Confirm: %v, Err: %v, though the lock is held", err, h.Err())
			}
		}
		if _, _, freed := f.counts(); freed != 0 {
			t.Error("the lock was freed")
		}
		time.Sleep(time.Second) // until the call has returned
	})
}

// A proof may be old, and give little time from now on: renewals still have pauses.
func TestRenewalOfAnOldGrantForAMoment(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		f := newFake()
		l, _ := on(t, oldProof{f, driver.Now()})
		must(t, l, lock.TTL(tenTTL))
		time.Sleep(2 * time.Second)
		if _, n, _ := f.counts(); n > 50 {
			t.Errorf("%d renewals in 2 s", n)
		}
	})
}

// oldProof answers as it did at first, whatever is asked.
type oldProof struct {
	*fake
	from driver.Instant
}

func (o oldProof) Do(ctx context.Context, claims []*driver.Claim) {
	o.fake.Do(ctx, claims)
	for _, c := range claims {
		if c.Op != driver.Free {
			c.From, c.Left = o.from, 3*time.Second
		}
	}
}

// slowGrant needs two thirds of the TTL for a Take, whose lease began with the call.
type slowGrant struct{ *fake }

func (s slowGrant) Do(ctx context.Context, claims []*driver.Claim) {
	s.fake.Do(ctx, claims)
	if c := claims[0]; c.Op == driver.Take {
		c.From = c.Sent
		time.Sleep(c.TTL * 2 / 3)
	}
}

func TestSlowGrantIsRenewedBeforeAcquireReturns(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		l, _ := on(t, slowGrant{newFake()})
		const ttl = 3 * time.Second
		h, err := l.Acquire(t.Context(), "n", lock.TTL(ttl))
		if err != nil {
			t.Fatal(err)
		}
		if left := time.Until(h.Deadline()); left < ttl*9/10 {
			t.Errorf("%v of a TTL of %v are left", left, ttl)
		}
	})
}

func TestExpiry_RenewalsAreRefused_NamesTheErrorWithoutItsClass(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		f := newFake()
		f.renew = func(context.Context, time.Duration) error { return fmt.Errorf("%w: no right", lock.ErrRefused) }
		l, _ := on(t, f)
		h := must(t, l)
		time.Sleep(lock.DefaultTTL)
		err := h.Err()
		if !errors.Is(err, lock.ErrLost) || errors.Is(err, lock.ErrRefused) || !strings.HasSuffix(err.Error(), "no right") {
			t.Errorf("got %v, want only ErrLost, with the renewal's error as text", err)
		}
	})
}
