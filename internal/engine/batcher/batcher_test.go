package batcher_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/engine/batcher"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
)

// slow is a store whose calls take a millisecond each, however many claims they
// have.
type slow struct {
	mu    sync.Mutex
	sizes []int
	now   int
	most  int
	hang  chan struct{} // the claim "hang" waits for it, whatever its ctx says
}

func (s *slow) Do(_ context.Context, claims []*driver.Claim) {
	s.mu.Lock()
	s.sizes = append(s.sizes, len(claims))
	s.now++
	s.most = max(s.most, s.now)
	s.mu.Unlock()
	time.Sleep(time.Millisecond)
	names := make(map[string]bool)
	for _, c := range claims {
		if names[c.Name] {
			c.Err = errors.New("two claims of one name")
		}
		names[c.Name] = true
		if c.Name == "hang" {
			<-s.hang
		}
		c.State = driver.Granted
	}
	s.mu.Lock()
	s.now--
	s.mu.Unlock()
}

func (s *slow) Traits() driver.Traits { return driver.Traits{} }
func (s *slow) Close() error          { return nil }

func open(t *testing.T, s driver.Store, batch, calls int, orphan func(any)) *batcher.Batcher {
	life, end := context.WithCancel(context.Background())
	t.Cleanup(end)
	return batcher.New(life, s, driver.Traits{Batch: batch}, batcher.Limit{Calls: calls, WithSlow: 64}, orphan)
}

func TestCallersShareCalls(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		s := &slow{}
		l := open(t, s, 50, 2, nil)
		began := time.Now()
		var wg sync.WaitGroup
		for i := range 200 {
			wg.Go(func() {
				c := &batcher.Request{Claim: driver.Claim{Name: fmt.Sprint(i % 190)}, Timeout: time.Second} // some want one name: not in one call
				if err := l.Do(t.Context(), t.Context(), c); err != nil || c.Claim.State != driver.Granted || c.Claim.Err != nil {
					t.Errorf("claim %d: %v, %+v", i, err, c.Claim.Answer)
				}
			})
		}
		wg.Wait()
		if took := time.Since(began); took > 5*time.Millisecond {
			t.Errorf("200 callers took %v, where a call takes 1ms: %v", took, s.sizes)
		}
		if s.most > 2 {
			t.Errorf("%d calls at a time, want 2", s.most)
		}
	})
}

// Mutual exclusion on etcd rests on this. On a Prompt store the first caller makes an inline call.
func TestDo_SameNameUnset_NoCallRepeatsAName(t *testing.T) {
	inlineAndBatched(t, func(t *testing.T, traits driver.Traits) {
		traits.Batch = 8
		b := batcher.New(t.Context(), &slow{}, traits, batcher.Limit{Calls: 1, WithSlow: 1}, nil)
		var callers sync.WaitGroup
		for _, op := range []driver.Op{driver.Take, driver.Take, driver.Free, driver.Free} {
			for _, others := range []int{0, driver.Any} {
				callers.Go(func() {
					r := request(op, "n")
					r.Claim.Others = others
					if err := b.Do(t.Context(), t.Context(), r); err != nil || r.Claim.Err != nil {
						t.Errorf("got %v and %v, want no error", err, r.Claim.Err)
					}
				})
				synctest.Wait()
			}
		}
		callers.Wait()
	})
}

// A call that went to a dead connection takes nobody else's turn.
func TestSlowCallsHoldUpNobody(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		s := &slow{hang: make(chan struct{})}
		l := open(t, s, 1, 2, nil)
		var hanging sync.WaitGroup
		for range 6 {
			hanging.Go(func() {
				if err := l.Do(t.Context(), t.Context(), &batcher.Request{Claim: driver.Claim{Name: "hang"}, Timeout: time.Minute}); err != nil {
					t.Error(err)
				}
			})
			time.Sleep(time.Millisecond)
		}
		began := time.Now()
		if err := l.Do(t.Context(), t.Context(), &batcher.Request{Claim: driver.Claim{Name: "n"}, Timeout: time.Minute}); err != nil {
			t.Error(err)
		}
		if took := time.Since(began); took > time.Second {
			t.Errorf("a claim took %v beside calls that hang", took)
		}
		close(s.hang)
		hanging.Wait()
	})
}

// busy is a store that makes one call after the other, and needs long for each.
type busy struct {
	slow
	turn chan struct{}
}

func (s *busy) Do(ctx context.Context, claims []*driver.Claim) {
	select {
	case s.turn <- struct{}{}:
		time.Sleep(300 * time.Millisecond)
		s.slow.Do(ctx, claims)
		<-s.turn
	case <-ctx.Done():
		for _, c := range claims {
			c.Err = ctx.Err()
		}
	}
}

// More calls for a busy store would only wait for each other until their time is over.
func TestBusyStoreGetsNoMoreCalls(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		l := open(t, &busy{turn: make(chan struct{}, 1)}, 256, 2, nil)
		var wg sync.WaitGroup
		for i := range 2000 {
			wg.Go(func() {
				c := &batcher.Request{Claim: driver.Claim{Name: fmt.Sprint(i)}, Timeout: 3 * time.Second}
				if err := l.Do(t.Context(), t.Context(), c); err != nil || c.Claim.State != driver.Granted {
					t.Errorf("claim %d: %v, %+v", i, err, c.Claim.Answer)
				}
			})
			time.Sleep(10 * time.Millisecond)
		}
		wg.Wait()
	})
}

// A store that wants one call at a time may be far away: then a claim does not wait for the
// whole of the call before it.
func TestDistantStoreHoldsUpNobody(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		s := &slow{hang: make(chan struct{})}
		l := open(t, s, 60, 1, nil)
		var far sync.WaitGroup
		far.Go(func() {
			if err := l.Do(t.Context(), t.Context(), &batcher.Request{Claim: driver.Claim{Name: "hang"}, Timeout: time.Minute}); err != nil {
				t.Error(err)
			}
		})
		synctest.Wait()
		began := time.Now()
		if err := l.Do(t.Context(), t.Context(), &batcher.Request{Claim: driver.Claim{Name: "n"}, Timeout: time.Minute}); err != nil {
			t.Error(err)
		}
		if took := time.Since(began); took > 25*time.Millisecond {
			t.Errorf("a claim took %v beside a call that is under way", took)
		}
		close(s.hang)
		far.Wait()
	})
}

func TestLeftClaimsAreHandedOn(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		s := &slow{hang: make(chan struct{})}
		orphans := make(chan any, 10)
		l := open(t, s, 1, 2, func(o any) { orphans <- o })
		go l.Do(t.Context(), t.Context(), &batcher.Request{Claim: driver.Claim{Name: "hang"}, Timeout: time.Minute})
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		synctest.Wait()
		began := time.Now()
		go func() { // does not get a call before its ctx ends
			time.Sleep(time.Millisecond)
			if err := l.Do(ctx, t.Context(), &batcher.Request{Claim: driver.Claim{Name: "b"}, Timeout: time.Minute, Owner: "second"}); !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("a claim that never left: %v", err)
			}
		}()
		if err := l.Do(ctx, t.Context(), &batcher.Request{Claim: driver.Claim{Name: "hang"}, Timeout: time.Minute, Owner: "first"}); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("a claim on its way: %v", err)
		}
		if took := time.Since(began); took > 200*time.Millisecond {
			t.Errorf("back after %v", took)
		}
		synctest.Wait()
		if o := <-orphans; o != "second" || len(orphans) > 0 {
			t.Errorf("handed on %v before the store was done with the first", o)
		}
		close(s.hang)
		if o := <-orphans; o != "first" {
			t.Errorf("handed on %v, want the first", o)
		}
	})
}

func TestStuckCallGivesItsPlace(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		s := &slow{hang: make(chan struct{})}
		orphans := make(chan any, 10)
		l := open(t, s, 1, 1, func(o any) { orphans <- o })
		stuck := make(chan error, 1)
		go func() {
			stuck <- l.Do(t.Context(), t.Context(), &batcher.Request{Claim: driver.Claim{Name: "hang"}, Timeout: time.Second, Owner: "first"})
		}()
		synctest.Wait()
		began := time.Now()
		c := &batcher.Request{Claim: driver.Claim{Name: "b"}, Timeout: time.Second}
		if err := l.Do(t.Context(), t.Context(), c); err != nil || c.Claim.State != driver.Granted {
			t.Errorf("behind a call that is stuck: %v, %+v", err, c.Claim.Answer)
		}
		if took := time.Since(began); took > 2600*time.Millisecond {
			t.Errorf("it had to wait for %v", took)
		}
		if err := <-stuck; !errors.Is(err, batcher.ErrStuck) {
			t.Errorf("the caller of the stuck one was told %v", err)
		}
		close(s.hang)
		if o := <-orphans; o != "first" {
			t.Errorf("handed on %v", o)
		}
	})
}
