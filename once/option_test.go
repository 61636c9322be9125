package once_test

import (
	"context"
	"log"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/stores/memstore"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
	"github.com/interlock-go/lock/locktest"
	"github.com/interlock-go/lock/once"
)

func thisHour() time.Time { return time.Now().Truncate(time.Hour) }

// wantLocks tries each name, and expects the error want.
func wantLocks(t *testing.T, l lock.Locker, want error, names ...string) {
	t.Helper()
	for _, name := range names {
		wantErr(t, lock.TryDo(t.Context(), l, name, func(context.Context, *lock.Handle) error { return nil }), want)
	}
}

func TestOptions_Invalid_AreRefusedEvenIfThePeriodIsDone(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		l := locktest.New(t)
		wantErr(t, once.TryDo(t.Context(), l, "job", thisHour(), succeed), nil)
		for _, o := range []lock.Option{
			once.Lock(""), once.StartWithin(0), once.StartWithin(30), once.Every(-time.Hour), once.Every(time.Second + 1), once.Schedule(nil),
			once.Schedule(func(time.Time) time.Time { return time.Time{} }),
			once.Schedule(func(t time.Time) time.Time { return t.Add(time.Hour) }),
		} {
			wantErr(t, once.TryDo(t.Context(), l, "job", time.Time{}, mustNotRun(t), once.Every(time.Hour), o), lock.ErrInvalid)
		}
	})
}

func TestOptions_OutsideThisPackage_AreRefused(t *testing.T) {
	_, err := locktest.New(t).TryAcquire(t.Context(), "job", once.Lock("db"))
	wantErr(t, err, lock.ErrInvalid)
	_, err = lock.New(memstore.New(), once.StartWithin(time.Hour))
	wantErr(t, err, lock.ErrInvalid)
}

func TestLock_JobPanics_AllLocksAreReleased(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		l := locktest.New(t)
		defer func() {
			if recover() == nil {
				t.Error("the panic did not reach the caller")
			}
			wantLocks(t, l.Another(), nil, "db", "job", "tape")
		}()
		wantErr(t, once.TryDo(t.Context(), l, "job", thisHour(), func(ctx context.Context, _ once.Run) error {
			if h, _ := lock.FromContext(ctx); h.Name() != "job" {
				t.Errorf("FromContext returns %v", h)
			}
			panic("the job")
		}, once.Lock("tape"), once.Lock("db"), once.Lock("db"), once.Lock("job")), nil)
	})
}

func TestLock_CloseBegins_AllLocksStayUntilTheJobReturns(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		l := locktest.New(t)
		other := l.Another()
		wantErr(t, once.TryDo(t.Context(), l, "job", thisHour(), func(context.Context, once.Run) error {
			go l.Close()
			synctest.Wait()
			wantLocks(t, other, lock.ErrHeld, "db", "job", "tape")
			return nil
		}, once.Lock("tape"), once.Lock("db")), nil)
		wantLocks(t, other, nil, "db", "job", "tape")
	})
}

func TestLock_WaitForTheSecondLock_DoesNotUseUpMaxHold(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		l := locktest.New(t)
		tape, err := l.Another().TryAcquire(t.Context(), "tape")
		expect.OK(t, err)
		time.AfterFunc(50500*time.Millisecond, func() { wantErr(t, tape.Release(t.Context()), nil) })
		wantErr(t, once.Do(t.Context(), l, "job", thisHour(), func(ctx context.Context, _ once.Run) error {
			began := time.Now()
			select {
			case <-ctx.Done():
			case <-time.After(time.Hour):
			}
			if had := time.Since(began); had != time.Second {
				t.Errorf("the job had %v, want 1s", had)
			}
			return ctx.Err()
		}, once.Lock("tape"), lock.MaxHold(time.Second), lock.MaxWait(time.Hour)), lock.ErrLost)
	})
}

func TestDo_LockerHasNoLogger_WarnsThroughTheDefault(t *testing.T) {
	var standard, own strings.Builder
	defer log.SetOutput(log.Writer())
	log.SetOutput(&standard) // where slog.Default writes
	for _, opts := range [][]lock.SetupOption{nil, {lock.Logger(slog.New(slog.NewTextHandler(&own, nil)))}} {
		l, err := lock.New(memstore.New(), opts...)
		expect.OK(t, err)
		wantErr(t, once.TryDo(t.Context(), l, "job", thisHour().Add(time.Hour*48), succeed), nil)
		expect.OK(t, l.Close())
	}
	for _, text := range []string{standard.String(), own.String()} {
		if strings.Count(text, "event=wrong-time job=job") != 1 {
			t.Errorf("want one warning in each log, got %q", text)
		}
	}
}
