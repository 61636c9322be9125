package apitest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/stores/memstore"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
)

func TestBadInputIsRefusedBeforeAnythingIsSent(t *testing.T) {
	f := newFake()
	f.guarantees.Fencing = lock.FencingNone
	f.guarantees.MaxTTL = time.Hour
	l, err := lock.New(f)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	var nilOption lock.Option
	for _, c := range []struct {
		what string
		name string
		opts []lock.Option
		is   error
		says string
	}{
		{"empty name", "", nil, lock.ErrInvalid, "empty name"},
		{"long name", strings.Repeat("x", 513), nil, lock.ErrInvalid, "513 bytes is above the maximum of 512"},
		{"huge name", strings.Repeat("x", 2_000_000), nil, lock.ErrInvalid, "2000000 bytes"},
		{"zero TTL", "n", []lock.Option{lock.TTL(0)}, lock.ErrInvalid, "below the minimum of 1ms: use a positive duration"},
		{"negative TTL", "n", []lock.Option{lock.TTL(-time.Second)}, lock.ErrInvalid, "-1s"},
		{"tiny TTL", "n", []lock.Option{lock.TTL(time.Millisecond)}, lock.ErrInvalid, "minimum of 100ms"},
		{"huge TTL", "n", []lock.Option{lock.TTL(1<<63 - 1)}, lock.ErrInvalid, ""},
		{"long TTL", "n", []lock.Option{lock.TTL(10 * 365 * 24 * time.Hour)}, lock.ErrInvalid, "maximum of 1h0m0s"},
		{"microseconds", "n", []lock.Option{lock.TTL(time.Second + time.Microsecond)}, lock.ErrInvalid, "whole number of milliseconds"},
		{"TTL and Grace", "n", []lock.Option{lock.TTL(time.Hour), lock.Grace(time.Second)}, lock.ErrInvalid, "plus Grace"},
		{"huge Grace", "n", []lock.Option{lock.Grace((1<<63 - 1) / 1_000_000 * 1_000_000)}, lock.ErrInvalid, "plus Grace"},
		{"MinHold above MaxHold", "n", []lock.Option{lock.MinHold(2 * time.Second), lock.MaxHold(time.Second)}, lock.ErrInvalid, "above MaxHold"},
		{"zero MaxHold", "n", []lock.Option{lock.MaxHold(0)}, lock.ErrInvalid, "below the minimum of 1ms"},
		{"zero MaxWait", "n", []lock.Option{lock.MaxWait(0)}, lock.ErrInvalid, "TryAcquire"},
		{"token", "n", []lock.Option{lock.WithToken()}, lock.ErrNoToken, "has fencing level none"},
		{"owner", "n", []lock.Option{lock.Owner(strings.Repeat("x", 257))}, lock.ErrInvalid, "257 bytes"},
		{"nil option", "n", []lock.Option{nilOption}, lock.ErrInvalid, "nil option"},
	} {
		for _, try := range []bool{false, true} {
			acquire := l.Acquire
			if try {
				acquire = l.TryAcquire
			}
			h, err := acquire(t.Context(), c.name, c.opts...)
			if h != nil || !errors.Is(err, c.is) || !strings.Contains(err.Error(), c.says) {
				t.Errorf("%s: %v, want %v that says %q", c.what, err, c.is, c.says)
			} else if len(err.Error()) > 1000 {
				t.Errorf("%s: an error of %d bytes", c.what, len(err.Error()))
			}
		}
	}
	//nolint:staticcheck // a nil Context is the mistake under test
	_, err = l.Acquire(nil, "n")
	wantErr(t, "nil ctx", err, lock.ErrInvalid)
	_, err = lock.New(nil)
	wantErr(t, "nil Backend", err, lock.ErrInvalid)
	_, err = lock.New((*fake)(nil))
	wantErr(t, "nil pointer as Backend", err, lock.ErrInvalid)
	_, err = lock.New(f, lock.TTL(0))
	wantErr(t, "bad default", err, lock.ErrInvalid)
	_, err = lock.New(f, lock.TTL(time.Millisecond))
	wantErr(t, "default below the least", err, lock.ErrInvalid)
	_, err = lock.New(f, lock.Logger(nil))
	wantErr(t, "nil Logger", err, lock.ErrInvalid)
	_, err = lock.New(f, nil)
	wantErr(t, "nil setup option", err, lock.ErrInvalid)
	_, err = lock.New(f, lock.WithToken())
	wantErr(t, "token by default", err, lock.ErrNoToken)
	if n, _, _ := f.counts(); n != 0 {
		t.Errorf("%d requests were sent", n)
	}
}

func TestCancelRacesWithGrant(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		f := newFake()
		granted := make(chan struct{})
		f.acquire = func(context.Context, *driver.Claim) error { <-granted; return nil } // obeys no ctx
		l, _ := on(t, f)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		began := time.Now()
		h, err := l.Acquire(ctx, "n")
		wantErr(t, "Acquire", err, context.DeadlineExceeded)
		if took := time.Since(began); h != nil || took > time.Second+100*time.Millisecond {
			t.Errorf("handle %v after %v", h, took)
		}
		close(granted)
		synctest.Wait()
		if _, _, n := f.counts(); n != 1 {
			t.Errorf("the grant that nobody knew of was released %d times, want once", n)
		}
	})
}

func TestAcquireGoesOnThroughAnOutage(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		f := newFake()
		began := time.Now()
		f.acquire = func(context.Context, *driver.Claim) error {
			if time.Since(began) < 20*time.Second {
				return fmt.Errorf("%w: connection refused", lock.ErrUnavailable)
			}
			return nil
		}
		l, _ := on(t, f)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := l.Acquire(ctx, "n")
		wantErr(t, "ctx ended in the outage", err, context.DeadlineExceeded, lock.ErrUnavailable)
		if errors.Is(err, lock.ErrHeld) || !strings.Contains(err.Error(), "connection refused") {
			t.Errorf("%v", err)
		}
		_, err = l.TryAcquire(t.Context(), "n")
		wantErr(t, "TryAcquire", err, lock.ErrUnavailable)
		h := must(t, l)
		wantErr(t, "after the outage", h.Err())
		if took := time.Since(began); took > 21*time.Second+50*time.Millisecond {
			t.Errorf("taken %v after the start, the store was back after 20s", took)
		}
		if n, _, _ := f.counts(); n > 60 {
			t.Errorf("%d requests in 20 s", n)
		}
	})
}

func TestErrorThatWillNotPassIsReturnedAtOnce(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		f := newFake()
		wrong := errors.New("WRONGPASS invalid username-password pair")
		f.acquire = func(context.Context, *driver.Claim) error { return wrong }
		l, _ := on(t, f)
		_, err := l.Acquire(context.Background(), "n")
		wantErr(t, "Acquire", err, lock.ErrRefused, wrong)
		if want := `acquire "n" on fake: refused by the store: WRONGPASS invalid username-password pair`; err.Error() != want {
			t.Errorf("%q, want %q", err, want)
		}
		f.acquire = func(context.Context, *driver.Claim) error { return lock.ErrUnsupported }
		_, err = l.Acquire(context.Background(), "n")
		wantErr(t, "Acquire", err, lock.ErrUnsupported)
		if errors.Is(err, lock.ErrUnavailable) {
			t.Errorf("%v", err)
		}
	})
}

// heldThenFree answers held until free is called.
func heldThenFree(f *fake, left time.Duration) (free func()) {
	var mu sync.Mutex
	var isFree bool
	f.acquire = func(_ context.Context, c *driver.Claim) error {
		mu.Lock()
		defer mu.Unlock()
		if isFree {
			return nil
		}
		c.State, c.Again = driver.Queued, left+time.Millisecond
		return &lock.HeldError{Owner: "web-1", Left: left}
	}
	return func() {
		mu.Lock()
		defer mu.Unlock()
		isFree = true
	}
}

func TestWaiterSleepsUntilTheTTLOrAWake(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		f := newFake()
		free := heldThenFree(f, 5*time.Second)
		l, _ := on(t, f)
		got := make(chan *lock.Handle)
		go func() { got <- must(t, l) }()
		time.Sleep(4 * time.Second)
		if n, _, _ := f.counts(); n != 1 {
			t.Errorf("%d requests while the holder lives, want 1", n)
		}
		time.Sleep(time.Second + 20*time.Millisecond)
		if n, _, _ := f.counts(); n != 2 {
			t.Errorf("%d requests after its TTL, want 2", n)
		}
		free()
		f.turn <- struct{}{}
		began := time.Now()
		h := <-got
		if took := time.Since(began); took != 0 {
			t.Errorf("woken after %v", took)
		}
		wantErr(t, "Release", h.Release(t.Context()))
		if _, _, n := f.counts(); n != 1 {
			t.Errorf("%d releases, the queue's entry is the lock's own", n)
		}
	})
}

func TestWaiterThatGivesUpLeavesNothing(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		f := newFake()
		heldThenFree(f, time.Minute)
		l, _ := on(t, f)
		ctx, cancel := context.WithTimeoutCause(t.Context(), time.Second, errors.New("the user went away"))
		defer cancel()
		_, err := l.Acquire(ctx, "n")
		wantErr(t, "Acquire", err, context.DeadlineExceeded, lock.ErrHeld)
		for _, says := range []string{"the user went away", "held by web-1", `acquire "n" on fake`} {
			if !strings.Contains(err.Error(), says) {
				t.Errorf("%v: does not say %q", err, says)
			}
		}
		var held *lock.HeldError
		if !errors.As(err, &held) || held.Name != "n" {
			t.Errorf("HeldError %+v", held)
		}
		synctest.Wait()
		if _, _, n := f.counts(); n != 1 {
			t.Errorf("the queue's entry was released %d times, want once", n)
		}
	})
}

func TestOneContenderPerNameInOrder(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		f := newFake()
		var holder string
		var mu sync.Mutex
		f.acquire = func(_ context.Context, c *driver.Claim) error {
			mu.Lock()
			defer mu.Unlock()
			if holder != "" {
				return &lock.HeldError{Left: 100 * time.Millisecond}
			}
			holder = c.ID
			return nil
		}
		f.release = func(context.Context) error {
			mu.Lock()
			defer mu.Unlock()
			holder = ""
			return nil
		}
		l, _ := on(t, f)
		first := must(t, l)
		var order []int
		var wg sync.WaitGroup
		for i := range 50 {
			wg.Go(func() {
				h := must(t, l)
				order = append(order, i)
				_ = h.Release(t.Context())
			})
			synctest.Wait()
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		_, err := l.Acquire(ctx, "n")
		wantErr(t, "behind 50 others", err, context.DeadlineExceeded, lock.ErrHeld)
		if n, _, _ := f.counts(); n != 2 {
			t.Errorf("%d requests by 52 goroutines of one name, want the holder's and one contender's", n)
		}
		began := time.Now()
		_, err = l.TryAcquire(t.Context(), "n")
		wantErr(t, "TryAcquire", err, lock.ErrHeld)
		if took := time.Since(began); took != 0 {
			t.Errorf("TryAcquire waited for %v behind those who wait", took)
		}
		_ = first.Release(t.Context())
		wg.Wait()
		for i, got := range order {
			if i != got {
				t.Fatalf("order %v", order)
			}
		}
	})
}

func TestTriesShareOneAttempt(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		f := newFake()
		answer := make(chan error)
		f.acquire = func(context.Context, *driver.Claim) error { return <-answer }
		l, _ := on(t, f)
		var wg sync.WaitGroup
		var mu sync.Mutex
		handles, refused := 0, 0
		for range 20 {
			wg.Go(func() {
				h, err := l.TryAcquire(t.Context(), "n")
				mu.Lock()
				defer mu.Unlock()
				switch {
				case err == nil && h != nil:
					handles++
				case errors.Is(err, lock.ErrHeld) && h == nil:
					refused++
				default:
					t.Errorf("%v, %v", h, err)
				}
			})
		}
		synctest.Wait()
		answer <- &lock.HeldError{} // to one; the others came after it was sent
		synctest.Wait()
		if n, _, _ := f.counts(); n != 2 {
			t.Errorf("%d attempts, want a second for the 19 who came after the first was sent", n)
		}
		answer <- nil
		wg.Wait()
		if n, _, _ := f.counts(); n != 2 || handles != 1 || refused != 19 {
			t.Errorf("%d attempts, %d handles, %d refused, want 2, 1, 19", n, handles, refused)
		}
	})
}

func TestTokens(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		f := newFake()
		l, _ := on(t, f, lock.TokenBase(1000))
		if token, ok := must(t, l).Token(); token != 1001 || !ok {
			t.Errorf("token %d %v, want the store's 1 on the base of 1000", token, ok)
		}
		f.acquire = func(_ context.Context, c *driver.Claim) error { c.Token = 1<<63 - 1000; return nil }
		_, err := l.Acquire(t.Context(), "n")
		wantErr(t, "overflow", err, lock.ErrInvalid)
		synctest.Wait()
		if _, _, n := f.counts(); n != 1 {
			t.Errorf("the grant without a usable token was released %d times", n)
		}
		f.acquire = func(_ context.Context, c *driver.Claim) error {
			c.Token = -1
			return nil
		}
		_, err = l.Acquire(t.Context(), "n", lock.WithToken())
		wantErr(t, "a negative token", err, lock.ErrNoToken)
	})
	none := newFake()
	none.guarantees.Fencing = lock.FencingNone
	_, err := lock.New(none, lock.TokenBase(1000))
	wantErr(t, "a TokenBase on a store without tokens", err, lock.ErrNoToken)
}

// A client's own time-out is a DeadlineExceeded too. It says as much about the
// store as any other silence, so those who wait for the answer share it.
func TestTriesShareAnOutage(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		f := newFake()
		f.acquire = func(context.Context, *driver.Claim) error {
			time.Sleep(2 * time.Second)
			return fmt.Errorf("read tcp: %w", context.DeadlineExceeded)
		}
		l, _ := on(t, f)
		began := time.Now()
		var wg sync.WaitGroup
		for range 50 {
			wg.Go(func() {
				_, err := l.TryAcquire(t.Context(), "n")
				wantErr(t, "TryAcquire", err, lock.ErrUnavailable)
			})
		}
		wg.Wait()
		if took := time.Since(began); took > 5*time.Second {
			t.Errorf("50 tries of one name took %v in an outage where one takes 2s", took)
		}
	})
}

// Whoever waits behind another goroutine of its Locker hears of an outage too:
// "held" would make a job skip that runs nowhere.
func TestWaiterInLineHearsOfTheOutage(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		f := newFake()
		f.acquire = func(_ context.Context, c *driver.Claim) error {
			if f.asked() > 1 {
				return errAway
			}
			c.Again = time.Second
			return &lock.HeldError{Owner: "web-1", Left: time.Second}
		}
		l, _ := on(t, f)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		var wg sync.WaitGroup
		for range 3 {
			wg.Go(func() {
				_, err := l.Acquire(ctx, "n")
				wantErr(t, "Acquire", err, context.DeadlineExceeded, lock.ErrUnavailable)
				if errors.Is(err, lock.ErrHeld) {
					t.Errorf("59s into an outage: %v", err)
				}
			})
		}
		wg.Wait()
	})
}

// A call that hangs keeps others neither from the name nor from the Locker.
func TestOneHungCallBlocksNobody(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		f := newFake()
		hang := make(chan struct{})
		f.acquire = func(context.Context, *driver.Claim) error {
			first := f.asked() == 1
			if first {
				<-hang
			}
			return nil
		}
		l, _ := on(t, f)
		go l.TryAcquire(t.Context(), "n")
		synctest.Wait()
		began := time.Now()
		h, err := l.TryAcquire(t.Context(), "n")
		wantErr(t, "a try beside one that hangs", err)
		wantErr(t, "Release", h.Release(t.Context()))
		h, err = l.Acquire(t.Context(), "n")
		wantErr(t, "Acquire beside one that hangs", err)
		wantErr(t, "Release", h.Release(t.Context()))
		if took := time.Since(began); took > 2*time.Second {
			t.Errorf("%v for two locks beside a call that hangs", took)
		}
		close(hang)
		synctest.Wait()
	})
}

func TestCallsAtATimeAreBounded(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		f := newFake()
		var now, most atomic.Int64
		f.release = func(context.Context) error {
			most.Store(max(most.Load(), now.Add(1)))
			defer now.Add(-1)
			time.Sleep(time.Millisecond)
			return nil
		}
		l, _ := on(t, f)
		for i := range 5000 {
			h, err := l.Acquire(t.Context(), fmt.Sprint(i))
			wantErr(t, "Acquire", err)
			ended, cancel := context.WithCancel(t.Context())
			cancel()
			go h.Release(ended)
		}
		time.Sleep(time.Second)
		if n := most.Load(); n < 2 || n > 64 {
			t.Errorf("%d releases at a time, want up to 64", n)
		}
	})
}

// Nor does an Acquire leave anything at the store.
func TestAcquireThatPanics(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		f := newFake()
		l, _ := on(t, prompt{f})
		f.acquire = func(context.Context, *driver.Claim) error { panic("boom") }
		func() {
			defer func() { _ = recover() }()
			_, _ = l.Acquire(t.Context(), "n")
		}()
		synctest.Wait()
		if _, _, n := f.counts(); n != 1 {
			t.Errorf("%d releases after an Acquire that panicked, want 1", n)
		}
	})
}

// A grant whose time is over by the time of its answer is given back, not renewed: a
// late copy of its request may have taken the lock again, with another token.
func TestReplySlowerThanTTL(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		f := newFake()
		first := true
		f.acquire = func(context.Context, *driver.Claim) error {
			if first {
				first = false
				time.Sleep(time.Second + time.Second)
			}
			return nil
		}
		f.renew = func(context.Context, time.Duration) error { t.Error("the late grant was renewed"); return nil }
		l, _ := on(t, f)
		h := must(t, l, lock.TTL(time.Second))
		wantErr(t, "Err", h.Err())
		synctest.Wait()
		if n, _, releases := f.counts(); n != 2 || releases != 1 || f.requests[0].ID == f.requests[1].ID {
			t.Errorf("%d requests and %d releases, want a second request with an ID of its own, and one release", n, releases)
		}
	})
}

// The answer that confirms a late grant may come too late as well. Nobody gets a
// lock that is over.
func TestConfirmationSlowerThanTTL(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		f := newFake()
		late := 2
		slow := func() error {
			if late > 0 {
				late--
				time.Sleep(1150 * time.Millisecond)
			}
			return nil
		}
		f.acquire = func(context.Context, *driver.Claim) error { return slow() }
		f.renew = func(context.Context, time.Duration) error { return slow() }
		l, _ := on(t, f)
		h := must(t, l, lock.TTL(1200*time.Millisecond))
		wantErr(t, "Err", h.Err())
		if late > 0 {
			t.Errorf("%d of the two answers were not late", late)
		}
	})
}

func TestTryWithReplySlowerThanTTL(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		f := newFake()
		f.acquire = func(context.Context, *driver.Claim) error { time.Sleep(time.Second + time.Second); return nil }
		f.renew = func(context.Context, time.Duration) error { return lock.ErrLost }
		l, _ := on(t, f)
		h, err := l.TryAcquire(t.Context(), "n", lock.TTL(time.Second))
		wantErr(t, "TryAcquire", err, lock.ErrUnavailable)
		if h != nil || errors.Is(err, lock.ErrHeld) {
			t.Errorf("handle %v, error %v", h, err)
		}
	})
}

// Who waits for a lock that the caller itself has waits for ever, and must be able to find
// out why.
func TestNestedAcquireSaysWhy(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		f := newFake()
		var out bytes.Buffer
		l, _ := on(t, f, lock.Logger(slog.New(slog.NewTextHandler(&out, nil))))
		h := must(t, l)
		f.acquire = func(context.Context, *driver.Claim) error { return &lock.HeldError{Owner: "me"} }
		const why = "; the caller already holds it, and locks are not reentrant"
		for name, want := range map[string]bool{"n": true, "other": false} {
			_, err := l.Acquire(h.Context(), name, lock.MaxWait(time.Second))
			if wantErr(t, name, err, lock.ErrHeld); strings.Contains(err.Error(), why) != want {
				t.Errorf("%v", err)
			}
		}
		synctest.Wait()
		if n := strings.Count(out.String(), "locks are not reentrant"); n != 1 {
			t.Errorf("%d warnings: %s", n, out.String())
		}
	})
}

// The answer that several calls of TryAcquire share may name a client's time-out, which is not
// the end of their ctx.
func TestTrySharesATimeout(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		f := newFake()
		f.acquire = func(_ context.Context, c *driver.Claim) error {
			time.Sleep(time.Second / 2)
			c.Lost(fmt.Errorf("%w: %w", driver.ErrSessionEnded, context.DeadlineExceeded))
			return nil
		}
		l, _ := on(t, f)
		var wg sync.WaitGroup
		for range 3 {
			wg.Go(func() {
				if _, err := l.TryAcquire(context.Background(), "n"); errors.Is(err, lock.ErrClosed) {
					t.Error(err)
				}
			})
		}
		wg.Wait()
	})
}

func TestAcquireWithAnEndedCtx(t *testing.T) {
	ctx, cancel := context.WithCancel(expect.Context(t))
	cancel()
	l, err := lock.New(newFake())
	if err != nil {
		t.Fatal(err)
	}
	_, err = l.Acquire(ctx, "n")
	wantErr(t, "Acquire", err, context.Canceled, lock.ErrUnavailable)
	wantErr(t, "Close", l.Close())
	_, err = l.Acquire(ctx, "n")
	wantErr(t, "Acquire after Close", err, context.Canceled, lock.ErrClosed)
}

func TestAcquire_ReaderInsideItsReadLock_SaysWhyItWaits(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		var out bytes.Buffer
		s := memstore.New()
		l := lockerOn(t, s, lock.Logger(slog.New(slog.NewTextHandler(&out, nil))))
		outer, err := lock.All(t.Context(), l, []string{"n", "z"}, lock.Shared())
		expect.OK(t, err)
		ctx, cancel := outer.Join(t.Context())
		defer cancel()
		read := func() error { // under a further lock
			return lock.Do(ctx, l, "other", func(ctx context.Context, _ *lock.Handle) error {
				return lock.Do(ctx, l, "n", func(context.Context, *lock.Handle) error { return nil }, lock.Shared(), lock.MaxWait(time.Second))
			})
		}
		warnings := func() int {
			synctest.Wait()
			return strings.Count(out.String(), "locks are not reentrant")
		}
		if err := read(); err != nil || warnings() != 0 {
			t.Errorf("without a writer: got %v and the log %q", err, out.String())
		}
		writer := inMemory(t, s)
		go func() { _, _ = writer.Acquire(t.Context(), "n", lock.MaxWait(time.Minute)) }()
		time.Sleep(time.Second)
		if err := read(); !errors.Is(err, lock.ErrHeld) || !strings.Contains(err.Error(), "not reentrant") || warnings() != 1 {
			t.Errorf("behind a writer: got %v and the log %q", err, out.String())
		}
		time.Sleep(time.Minute)
	})
}
