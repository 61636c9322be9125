package once_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/stores/memstore"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
	"github.com/interlock-go/lock/locktest"
	"github.com/interlock-go/lock/migrate"
	"github.com/interlock-go/lock/once"
)

var (
	monday  = time.Date(2026, time.November, 2, 0, 0, 0, 0, time.UTC)
	tuesday = monday.AddDate(0, 0, 1)
)

func succeed(context.Context, once.Run) error { return nil }

func mustNotRun(t *testing.T) func(context.Context, once.Run) error {
	t.Helper()
	return func(_ context.Context, r once.Run) error {
		t.Errorf("the job ran with %+v", r)
		return nil
	}
}

func wantErr(t *testing.T, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Errorf("the error is %v, want %v", err, want)
	}
}

func wantLast(t *testing.T, l lock.Locker, want time.Time) {
	t.Helper()
	if got, err := once.Last(t.Context(), l, "job"); got != want || err != nil {
		t.Errorf("Last is %v, %v; want %v", got, err, want)
	}
}

func TestDo_WaiterTakesOverOnlyAfterAFailure(t *testing.T) {
	for _, result := range []error{nil, errors.New("failed")} {
		virtualtime.Test(t, func(t *testing.T) {
			l := locktest.New(t)
			go once.Do(t.Context(), l, "job", monday, func(context.Context, once.Run) error {
				time.Sleep(time.Hour)
				return result
			})
			synctest.Wait()
			other, ran := l.Another(), false
			wantErr(t, once.TryDo(t.Context(), other, "job", monday, mustNotRun(t)), lock.ErrHeld)
			wantErr(t, once.Do(t.Context(), other, "job", monday, func(context.Context, once.Run) error { ran = true; return nil }, lock.MaxWait(2*time.Hour)), nil)
			if ran != (result != nil) {
				t.Errorf("after %v, the waiter ran: %v", result, ran)
			}
			wantLast(t, l, monday)
		})
	}
}

func TestDo_SamePeriodInAnotherZoneOrPrecision(t *testing.T) {
	l := locktest.New(t)
	wantErr(t, once.Do(expect.Context(t), l, "job", monday.Add(999), succeed), nil)
	wantErr(t, once.Do(expect.Context(t), l, "job", monday.Add(999).In(time.FixedZone("", 3600)), mustNotRun(t)), nil)
	wantErr(t, once.Do(expect.Context(t), l, "job", tuesday, func(ctx context.Context, r once.Run) error {
		if r.Scheduled != tuesday || r.Previous != monday || r.Token == 0 {
			t.Errorf("the job got %+v", r)
		}
		return once.TryDo(ctx, l, "job", monday, mustNotRun(t)) // a done period does not need the lock
	}), nil)
}

func TestRedo_RecordDoesNotFall(t *testing.T) {
	l, ran := locktest.New(t), false
	wantErr(t, once.Do(expect.Context(t), l, "job", tuesday, succeed), nil)
	wantErr(t, once.Redo(expect.Context(t), l, "job", monday, func(context.Context, once.Run) error { ran = true; return nil }), nil)
	if wantLast(t, l, tuesday); !ran {
		t.Error("Redo skipped the job")
	}
	wantErr(t, once.Remove(t.Context(), l, "job"), nil)
	wantLast(t, l, time.Time{})
}

func TestDo_RecordsWhateverHappensAfterTheWork(t *testing.T) {
	for name, test := range map[string]struct {
		event    func(l *locktest.Locker, cancel func())
		want     error
		took     time.Duration // at most
		recorded time.Time
	}{
		"ctx ends":     {func(_ *locktest.Locker, cancel func()) { cancel() }, nil, 0, monday},
		"Close begins": {func(l *locktest.Locker, _ func()) { go l.Close(); synctest.Wait() }, nil, 0, monday},
		"lock is lost": {func(l *locktest.Locker, _ func()) { l.Lose("job") }, lock.ErrLost, 0, monday},
		"short outage": {func(l *locktest.Locker, _ func()) {
			l.Away(true)
			time.AfterFunc(9*time.Second, func() { l.Away(false) })
		}, nil, 11 * time.Second, monday},
		"long outage":   {func(l *locktest.Locker, _ func()) { l.Away(true) }, once.ErrNotRecorded, 30 * time.Second, time.Time{}},
		"outage at end": {func(l *locktest.Locker, cancel func()) { l.Away(true); cancel() }, once.ErrNotRecorded, 5 * time.Second, time.Time{}},
	} {
		t.Run(name, func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				l, began := locktest.New(t), time.Now()
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				wantErr(t, once.TryDo(ctx, l, "job", monday, func(context.Context, once.Run) error { test.event(l, cancel); return nil }), test.want)
				if took := time.Since(began); took > test.took {
					t.Errorf("it took %v", took)
				}
				l.Away(false)
				wantLast(t, l.Another(), test.recorded)
			})
		})
	}
}

func TestDo_WaitsOutAnOutage(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		l := locktest.New(t)
		wantErr(t, once.Do(t.Context(), l, "job", monday, succeed), nil)
		l.Away(true)
		wantErr(t, once.TryDo(t.Context(), l, "job", monday, mustNotRun(t)), lock.ErrUnavailable)
		time.AfterFunc(time.Minute, func() { l.Away(false) })
		wantErr(t, once.Do(t.Context(), l, "job", monday, mustNotRun(t), lock.MaxWait(time.Hour)), nil)
	})
}

func TestDo_LossDuringTheReadIsNoOutage(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		l := locktest.New(t)
		l.Delay(time.Second) // the first read, the acquisition, then the read under the lock
		time.AfterFunc(2500*time.Millisecond, func() { l.Lose("job") })
		err := once.Do(t.Context(), l, "job", monday, mustNotRun(t))
		if !errors.Is(err, lock.ErrLost) || errors.Is(err, lock.ErrUnavailable) {
			t.Errorf("the error is %v, want only %v", err, lock.ErrLost)
		}
	})
}

// withoutRecords returns a Locker whose store is no driver.Recorder.
func withoutRecords(t *testing.T) lock.Locker {
	t.Helper()
	l, err := lock.New(struct{ driver.Store }{memstore.New()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	return l
}

func TestDo_RefusesBeforeAnyWork(t *testing.T) {
	l, job := locktest.New(t), mustNotRun(t)
	wantErr(t, once.Do(expect.Context(t), withoutRecords(t), "job", monday, job), lock.ErrUnsupported)
	wantErr(t, once.Redo(expect.Context(t), withoutRecords(t), "job", monday, job), lock.ErrUnsupported)
	wantErr(t, once.Do(expect.Context(t), l, "job", time.Time{}, job), lock.ErrInvalid)
	wantErr(t, once.Do(expect.Context(t), l, "job", time.Unix(monday.UnixMilli(), 0), job), lock.ErrInvalid)
	wantErr(t, once.Do(expect.Context(t), l, "", monday, job), lock.ErrInvalid)
	wantErr(t, once.Do(expect.Context(t), l, "job", monday, nil), lock.ErrInvalid)
	wantErr(t, once.Do(expect.Context(t), nil, "job", monday, job), lock.ErrInvalid)
}

func TestDo_DuringAMigration(t *testing.T) {
	old, next := locktest.New(t), locktest.New(t)
	both, err := migrate.Both(old, next)
	if err != nil {
		t.Fatal(err)
	}
	defer both.Close()
	wantErr(t, once.Do(expect.Context(t), old, "job", monday, succeed), nil)
	wantErr(t, once.Do(expect.Context(t), both, "job", monday, mustNotRun(t)), nil)
	wantErr(t, once.Do(expect.Context(t), both, "job", tuesday, succeed), nil)
	wantLast(t, old, tuesday)
	wantLast(t, next, tuesday)

	fromAdvisory, err := migrate.Both(withoutRecords(t), next)
	if err != nil {
		t.Fatal(err)
	}
	defer fromAdvisory.Close()
	wantLast(t, fromAdvisory, tuesday)
}
