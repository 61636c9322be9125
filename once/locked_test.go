package once_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/stores/memstore"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
	"github.com/interlock-go/lock/locktest"
	"github.com/interlock-go/lock/once"
)

// hookedRecords is a store that calls a function before each use of a record.
type hookedRecords struct {
	*memstore.Store
	reads atomic.Int32
	read  func(n int32) error // the second read is the one under the lock
	raise func()
}

func (s *hookedRecords) ReadRecord(ctx context.Context, name string) (int64, error) {
	if s.read != nil {
		if err := s.read(s.reads.Add(1)); err != nil {
			return 0, err
		}
	}
	return s.Store.ReadRecord(ctx, name)
}

func (s *hookedRecords) RaiseRecord(ctx context.Context, name string, millis int64) error {
	if s.raise != nil {
		s.raise()
	}
	return s.Store.RaiseRecord(ctx, name, millis)
}

func withHooks(t *testing.T) (lock.Locker, *hookedRecords) {
	t.Helper()
	s := &hookedRecords{Store: memstore.New()}
	l, err := lock.New(s)
	expect.OK(t, err)
	t.Cleanup(func() { l.Close() })
	return l, s
}

func TestDo_Success_IsRecordedUnderTheLock(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		l, s := withHooks(t)
		s.raise = func() {
			_, err := l.TryAcquire(t.Context(), "job")
			wantErr(t, err, lock.ErrHeld)
		}
		wantErr(t, once.Do(t.Context(), l, "job", monday, succeed), nil)
		wantLast(t, l, monday)
	})
}

func TestDo_ReadUnderTheLockFails_JobDoesNotRun(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		l, s := withHooks(t)
		s.read = func(n int32) error {
			if n == 2 {
				return lock.ErrRefused
			}
			return nil
		}
		wantErr(t, once.Do(t.Context(), l, "job", monday, mustNotRun(t)), lock.ErrRefused)
		wantLast(t, l, time.Time{})
	})
}

func TestDo_SharedOption_LockIsExclusive(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		l := locktest.New(t)
		wantErr(t, once.Do(t.Context(), l, "job", monday, func(ctx context.Context, _ once.Run) error {
			wantErr(t, once.TryDo(ctx, l.Another(), "job", monday, mustNotRun(t), lock.Shared()), lock.ErrHeld)
			return nil
		}, lock.Shared()), nil)
	})
}

func TestDo_LockIsLost_JobIsCanceledAndNotRecorded(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		l := locktest.New(t)
		wantErr(t, once.Do(t.Context(), l, "job", monday, func(ctx context.Context, _ once.Run) error {
			l.Lose("job")
			synctest.Wait()
			return ctx.Err()
		}), context.Canceled)
		wantLast(t, l, time.Time{})
	})
}

func TestDo_LaterPeriodHasSucceeded_JobDoesNotRun(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		l := locktest.New(t)
		wantErr(t, once.Do(t.Context(), l, "job", tuesday, succeed), nil)
		wantErr(t, once.Do(t.Context(), l, "job", monday, mustNotRun(t)), nil)
	})
}

// tokensOnRequest is a store that gives a token only to a claim that asks for one.
type tokensOnRequest struct{ *memstore.Store }

func (s tokensOnRequest) Do(ctx context.Context, claims []*driver.Claim) {
	s.Store.Do(ctx, claims)
	for _, c := range claims {
		if !c.Fenced {
			c.Token = 0
		}
	}
}

func TestDo_TokensOnRequest_JobGetsOne(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		l, err := lock.New(tokensOnRequest{memstore.New()})
		expect.OK(t, err)
		defer l.Close()
		wantErr(t, once.Do(t.Context(), l, "job", monday, func(_ context.Context, r once.Run) error {
			_, err := r.Token.Value()
			return err
		}), nil)
	})
}

// watchedName is a store that notes a request for one name.
type watchedName struct {
	*memstore.Store
	name  string
	asked atomic.Bool
}

func (s *watchedName) Do(ctx context.Context, claims []*driver.Claim) {
	if claims[0].Name == s.name {
		s.asked.Store(true)
	}
	time.Sleep(time.Millisecond)
	s.Store.Do(ctx, claims)
}

// The holder of x may be another job that is about to try y.
func TestLock_EarlierLockIsHeld_LaterOneIsNotTaken(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		s := &watchedName{Store: memstore.New(), name: "y"}
		l, err := lock.New(s)
		expect.OK(t, err)
		defer l.Close()
		_, err = l.TryAcquire(t.Context(), "x")
		expect.OK(t, err)
		opts := []lock.Option{once.Lock("x"), once.Lock("y"), lock.MaxWait(time.Second)}
		wantErr(t, once.TryDo(t.Context(), l, "job", monday, succeed, opts...), lock.ErrHeld)
		wantErr(t, once.Do(t.Context(), l, "job", monday, succeed, opts...), lock.ErrHeld)
		if s.asked.Load() {
			t.Error("the job asked for y without x")
		}
	})
}
