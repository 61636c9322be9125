package apitest

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/stores/memstore"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
	"github.com/interlock-go/lock/leader"
	"github.com/interlock-go/lock/migrate"
	"github.com/interlock-go/lock/once"
)

// logLines is a log of warnings.
type logLines struct {
	mu    sync.Mutex
	lines []string
}

func (l *logLines) Write(line []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lines = append(l.lines, string(line))
	return len(line), nil
}

func (l *logLines) option() lock.SetupOption {
	return lock.Logger(slog.New(slog.NewTextHandler(l, &slog.HandlerOptions{Level: slog.LevelWarn})))
}

func (l *logLines) all() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.lines)
}

// ageless is a store that does not know for how long a lock has been held.
type ageless struct{ *memstore.Store }

func (s ageless) Inspect(ctx context.Context, name string) ([]driver.Entry, error) {
	all, err := s.Store.Inspect(ctx, name)
	for i := range all {
		all[i].HeldFor = 0
	}
	return all, err
}

// testStoresThatTellMoreOrLess runs test with a Locker that logs, on stores that differ in what they
// say about a holder.
func testStoresThatTellMoreOrLess(t *testing.T, test func(t *testing.T, s *memstore.Store, l lock.Locker, log *logLines)) {
	t.Helper()
	for name, view := range map[string]func(*memstore.Store) driver.Store{
		"everything":    func(s *memstore.Store) driver.Store { return s },
		"no age":        func(s *memstore.Store) driver.Store { return ageless{s} },
		"no inspection": func(s *memstore.Store) driver.Store { return struct{ driver.Store }{s} },
	} {
		t.Run(name, func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				s, log := memstore.New(), new(logLines)
				test(t, s, lockerOn(t, view(s), log.option()), log)
			})
		})
	}
}

// arrive calls Do once every gap for d, and returns how many calls have failed.
func arrive(t *testing.T, l lock.Locker, name string, gap, d, work time.Duration) (failed int) {
	t.Helper()
	results := make(chan error, d/gap)
	for range cap(results) {
		go func() {
			results <- lock.Do(t.Context(), l, name, func(context.Context, *lock.Handle) error {
				time.Sleep(work)
				return nil
			}, lock.MaxWait(time.Second))
		}()
		time.Sleep(gap)
	}
	for range cap(results) {
		if <-results != nil {
			failed++
		}
	}
	return failed
}

func TestLogger_StuckHolder_IsNamedSoonAndSeldom(t *testing.T) {
	testStoresThatTellMoreOrLess(t, func(t *testing.T, s *memstore.Store, l lock.Locker, log *logLines) {
		expect.OK(t, errorOf(inMemory(t, s).Acquire(t.Context(), "sku:42", lock.Owner("web-1"))))
		arrive(t, l, "sku:42", time.Second, 10*time.Second, 0)
		if lines := log.all(); len(lines) != 1 || !strings.Contains(lines[0], "name=sku:42 holder=web-1 held_for") {
			t.Fatalf("after 10 s the log is %q", lines)
		}
		arrive(t, l, "sku:42", time.Second, time.Hour, 0)
		if lines := log.all(); len(lines) < 4 || len(lines) > 8 {
			t.Errorf("after an hour the log is %q", lines)
		}
	})
}

func TestLogger_TicketStaysInUse_NamesItsLock(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		s, log := memstore.New(), new(logLines)
		l := lockerOn(t, s, log.option())
		h, err := l.Acquire(t.Context(), "deploy", lock.Detachable())
		expect.OK(t, err)
		ticket, err := h.Detach(t.Context(), time.Hour)
		expect.OK(t, err)
		expect.OK(t, errorOf(lock.Resume(t.Context(), inMemory(t, s), ticket, lock.Owner("step-1"))))
		for range 10 {
			if _, err := lock.Resume(t.Context(), l, ticket, lock.MaxWait(time.Second)); !errors.Is(err, lock.ErrHeld) {
				t.Fatalf("got %v, want ErrHeld", err)
			}
		}
		if lines := log.all(); len(lines) != 1 || !strings.Contains(lines[0], "name=deploy holder=step-1 held_for") {
			t.Errorf("the log is %q", lines)
		}
	})
}

func TestLogger_OverloadedLock_NamesNoHolder(t *testing.T) {
	testStoresThatTellMoreOrLess(t, func(t *testing.T, s *memstore.Store, l lock.Locker, log *logLines) {
		defer keepBusy(t, s, "hot", func() time.Duration { return 2 * time.Second })()
		if failed := arrive(t, l, "hot", 100*time.Millisecond, time.Minute, time.Second); failed < 500 {
			t.Errorf("only %d callers have given up", failed)
		}
		if lines := log.all(); len(lines) > 0 {
			t.Errorf("the log is %q", lines)
		}
	})
}

func TestLogger_ManyStuckNames_AtMostALineASecond(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		s, log := memstore.New(), new(logLines)
		l := lockerOn(t, s, log.option())
		var callers sync.WaitGroup
		for _, name := range numberedNames(1100) {
			holdFor(t, l, name, 20*time.Second)
			callers.Go(func() { arrive(t, l, name, time.Second, 10*time.Second, 0) })
		}
		callers.Wait()
		if n := len(log.all()); n == 0 || n > 10 {
			t.Errorf("%d lines in 10 s", n)
		}
		time.Sleep(time.Minute)
	})
}

func TestLogger_LongHoldsWithPatientStandbys_LogsNothing(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		s, second, log := memstore.New(), memstore.New(), new(logLines)
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Hour)
		defer cancel()
		work := func(ctx context.Context, d time.Duration) error {
			select {
			case <-ctx.Done():
			case <-time.After(d):
			}
			return nil
		}
		var hosts sync.WaitGroup
		for i := range 3 {
			l := lockerOn(t, s, log.option(), lock.Owner(fmt.Sprint("web-", i)), lock.MaxWait(time.Second))
			moving, err := migrate.Both(lockerOn(t, s, log.option()), lockerOn(t, second, log.option()), log.option())
			expect.OK(t, err)
			defer moving.Close()
			hosts.Go(func() {
				_ = leader.Run(ctx, l, "leader", func(ctx context.Context, _ leader.Term) error { return work(ctx, 24*time.Hour) })
			})
			hosts.Go(func() {
				_ = once.Loop(ctx, l, "job", once.Every(time.Hour), func(ctx context.Context, _ once.Run) error { return work(ctx, 50*time.Minute) })
			})
			hosts.Go(func() {
				_ = lock.Do(ctx, moving, "moved", func(ctx context.Context, _ *lock.Handle) error { return work(ctx, time.Hour) })
			})
			hosts.Go(func() {
				for ; ctx.Err() == nil; time.Sleep(time.Minute) {
					_ = lock.TryDo(ctx, l, "polled", func(ctx context.Context, _ *lock.Handle) error { return work(ctx, time.Hour) })
				}
			})
		}
		hosts.Wait()
		if lines := log.all(); len(lines) > 0 {
			t.Errorf("the log is %q", lines)
		}
	})
}

func TestAcquire_WaitFails_SaysForHowLongTheLockIsHeld(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		s := memstore.New()
		l := inMemory(t, s)
		holdFor(t, inMemory(t, s), "n", 20*time.Second)
		expect.InBackground(t, inMemory(t, s), "n", lock.Owner("web-1"))
		time.Sleep(20*time.Second + 3*time.Minute)
		_, err := l.Acquire(t.Context(), "n", lock.MaxWait(2*time.Second))
		held, ok := errors.AsType[*lock.HeldError](err)
		if !ok || held.HeldFor.Round(time.Second) != 182*time.Second || !strings.HasSuffix(err.Error(), "held by web-1 for 3m2s") {
			t.Errorf("got %v", err)
		}
	})
}
