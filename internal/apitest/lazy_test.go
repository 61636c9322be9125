package apitest

import (
	"context"
	"errors"
	"log/slog"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/leader"
	"github.com/interlock-go/lock/locktest"
	"github.com/interlock-go/lock/migrate"
	"github.com/interlock-go/lock/once"
)

type lateWrapper struct{ lock.Locker }

func (w lateWrapper) Unwrap() lock.Locker { return w.Locker }

func errorOf[T any](_ T, err error) error { return err }

func (s *lateServer) ticket(t *testing.T) string {
	h, err := s.rival(t).TryAcquire(expect.Context(t), "detached", lock.Detachable())
	expect.OK(t, err)
	ticket, err := h.Detach(t.Context(), time.Hour)
	expect.OK(t, err)
	return ticket
}

func TestStartIfDown_SingleAttemptsReturnTheCauseAndLaterWork(t *testing.T) {
	testLate(t, func(t *testing.T, s *lateServer) {
		ctx, l, ticket, rival := expect.Context(t), lateWrapper{s.start(t)}, s.ticket(t), s.rival(t)
		expect.OK(t, errorOf(rival.TryAcquire(ctx, "held")))
		holder, err := leader.Of(ctx, rival, "held")
		expect.OK(t, err)
		callAll := func(want error, promise lock.Guarantees) {
			defer wantElapsed(t, time.Now(), 0, 0)
			results := map[string]error{
				"TryDo":       lock.TryDo(ctx, l, "a", noWork, lock.WithToken()),
				"Shared":      lock.TryDo(ctx, l, "a", noWork, lock.Shared(), lock.Grace(time.Second), lock.MaxWait(time.Second)),
				"Inspect":     errorOf(lock.Inspect(ctx, l, "a")),
				"List":        errors.New("no result"),
				"Break":       lock.Break(ctx, l, *holder),
				"Resume":      errorOf(lock.Resume(ctx, l, ticket)),
				"Fenced":      errorOf(lock.Fenced(l, lock.FencingVolatile)),
				"once.TryDo":  once.TryDo(ctx, l, "job", time.Now().Truncate(time.Hour), func(context.Context, once.Run) error { return nil }),
				"once.Last":   errorOf(once.Last(ctx, l, "job")),
				"once.Remove": once.Remove(ctx, l, "job"),
				"leader.Of":   errorOf(leader.Of(ctx, l, "a")),
			}
			for _, err := range lock.List(ctx, l, "") {
				results["List"] = err
			}
			for call, err := range results {
				if !errors.Is(err, want) {
					t.Errorf("%s: got %v, want %v", call, err, want)
				}
			}
			if got := l.Guarantees(); got != promise {
				t.Errorf("got %+v, want %+v", got, promise)
			}
		}
		callAll(errNoListener, lock.Guarantees{Backend: s.scheme})
		s.answer.Store(serverUp)
		time.Sleep(time.Second)
		callAll(nil, rival.Guarantees())
	})
}

func TestStartIfDown_BadInputIsInvalid(t *testing.T) {
	testLate(t, func(t *testing.T, s *lateServer) {
		ctx, l := expect.Context(t), s.start(t)
		var none context.Context
		for _, err := range []error{
			errorOf(l.TryAcquire(none, "a")), errorOf(l.Acquire(ctx, "")), errorOf(l.Acquire(ctx, "a", nil)),
			errorOf(l.Acquire(ctx, "a", lock.TTL(30))), errorOf(l.Acquire(ctx, "a", lock.MinHold(time.Hour), lock.MaxHold(time.Second))),
			errorOf(lock.Inspect(ctx, l, "")), lock.Break(ctx, l, lock.Entry{Name: "a"}), errorOf(once.Last(ctx, l, "")),
			errorOf(lock.Resume(none, l, s.ticket(t))),
			errorOf(migrate.Both(l, nil)), errorOf(migrate.Both(l, lateWrapper{l})), errorOf(migrate.Both(l, locktest.New(t), lock.TTL(30))),
		} {
			wantMatch(t, err, lock.ErrInvalid)
		}
		s.upIn(time.Second)
		wantMatch(t, errorOf(l.Acquire(ctx, "a", lock.TTL(s.rival(t).Guarantees().MaxTTL+time.Second))), lock.ErrInvalid)
	})
}

func TestStartIfDown_WaitIsLimitedOnce(t *testing.T) {
	testLate(t, func(t *testing.T, s *lateServer) {
		ctx, l, began := expect.Context(t), s.start(t, lock.MaxWait(10*time.Second)), time.Now()
		expect.OK(t, errorOf(s.rival(t).TryAcquire(ctx, "a")))
		short, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		wantMatch(t, errorOf(l.Acquire(short, "a")), context.DeadlineExceeded, errNoListener)
		wantMatch(t, errorOf(l.Acquire(ctx, "a")), errNoListener)
		wantMatch(t, errorOf(lock.All(ctx, l, []string{"a", "b"}, lock.MaxWait(2*time.Second))), errNoListener)
		s.upIn(5 * time.Second)
		wantMatch(t, errorOf(l.Acquire(ctx, "a")), lock.ErrHeld)
		wantElapsed(t, began, 23*time.Second, 23*time.Second)
	})
}

func TestStartIfDown_EarlyWaitersGetTheirLocks(t *testing.T) {
	testLate(t, func(t *testing.T, s *lateServer) {
		ctx, l, ticket := expect.Context(t), lateWrapper{s.start(t)}, s.ticket(t)
		s.upIn(10 * time.Second)
		var wg sync.WaitGroup
		wg.Go(func() { wantMatch(t, errorOf(lock.Resume(ctx, l, ticket, lock.MaxWait(time.Minute))), nil) })
		h, err := l.Acquire(ctx, "a", lock.MaxWait(15*time.Second))
		expect.OK(t, err)
		wg.Wait()
		time.Sleep(time.Minute)
		expect.OK(t, h.Context().Err())
		wantMatch(t, errorOf(s.rival(t).TryAcquire(expect.Context(t), "a")), lock.ErrHeld)
	})
}

func TestStartIfDown_EarlyLeaderAndJobAskForWhatTheStoreHas(t *testing.T) {
	for _, able := range []bool{true, false} {
		testLate(t, func(t *testing.T, s *lateServer) {
			grace := 5 * time.Second
			if !able {
				grace, s.traits = 0, func(t *driver.Traits) { t.Fencing, t.Ends = lock.FencingNone, lock.EndsSession }
			}
			ctx, l, done := expect.Context(t), lateWrapper{s.start(t)}, errors.New("done")
			s.upIn(10 * time.Second)
			var wg sync.WaitGroup
			wg.Go(func() {
				wantMatch(t, once.Do(ctx, l, "job", time.Now().Truncate(time.Hour), func(context.Context, once.Run) error { return done }), done)
			})
			wantMatch(t, leader.Run(ctx, l, "leader", func(context.Context, leader.Term) error { return done }), done)
			wg.Wait()
			for name, ttl := range map[string]time.Duration{"job": lock.DefaultTTL, "leader": lock.DefaultTTL + grace} {
				taken, _ := s.taken.Load(name)
				if c, _ := taken.(driver.Claim); c.Fenced != able || c.TTL != ttl {
					t.Errorf("%s asked for %v, token %t; want %v, %t", name, c.TTL, c.Fenced, ttl, able)
				}
			}
		})
	}
}

func TestStartIfDown_WatchYieldsTheOutageAndThenTheLeader(t *testing.T) {
	testLate(t, func(t *testing.T, s *lateServer) {
		expect.OK(t, errorOf(s.rival(t).TryAcquire(expect.Context(t), "a")))
		s.upIn(10 * time.Second)
		want := errNoListener
		for e, err := range leader.Watch(expect.Context(t), s.start(t), "a") {
			wantMatch(t, err, want)
			want = nil
			if e != nil {
				return
			}
		}
		t.Error("no leader")
	})
}

func TestStartIfDown_BothWorksOnceTheStoreAnswers(t *testing.T) {
	for _, i := range []int{0, 1} {
		testLate(t, func(t *testing.T, s *lateServer) {
			ctx, sides := expect.Context(t), []lock.Locker{lateWrapper{s.start(t)}, locktest.New(t)}
			both, err := migrate.Both(sides[i], sides[1-i], lock.TokenBase(1000))
			expect.OK(t, err)
			wantMatch(t, lock.TryDo(ctx, both, "job", noWork), errNoListener)
			s.upIn(10 * time.Second)
			var token lock.Token
			expect.OK(t, once.Do(ctx, both, "job", time.Now().Truncate(time.Hour), func(ctx context.Context, r once.Run) error {
				token = r.Token
				for _, side := range sides {
					wantMatch(t, lock.TryDo(ctx, side, "job", noWork), lock.ErrHeld)
				}
				return nil
			}))
			expect.OK(t, both.Close())
			if last, err := once.Last(ctx, sides[0], "job"); last.IsZero() || token <= 1000 {
				t.Errorf("token %v, record %v, %v", token, last, err)
			}
		})
	}
}

func TestStartIfDown_LateFailureIsReturnedAndLoggedUntilFixed(t *testing.T) {
	testLate(t, func(t *testing.T, s *lateServer) {
		var log strings.Builder
		var suitable atomic.Bool
		s.traits = func(t *driver.Traits) { t.Shared = suitable.Load() }
		ctx, l := expect.Context(t), s.start(t, lock.Logger(slog.New(slog.NewTextHandler(&log, nil))))
		time.Sleep(5 * time.Second)
		s.answer.Store(loginRefused)
		wantMatch(t, lock.Do(ctx, l, "a", noWork), lock.ErrRefused)
		s.answer.Store(serverUp)
		s.dials.Store(0)
		time.Sleep(20 * time.Second)
		wantMatch(t, lock.Do(ctx, l, "a", noWork), lock.ErrUnsupported)
		if n := s.dials.Load(); n > 5 {
			t.Errorf("%d dials in 20 s", n)
		}
		suitable.Store(true)
		time.Sleep(5 * time.Second)
		expect.OK(t, lock.TryDo(ctx, l, "a", noWork))
		expect.OK(t, l.Close())
		want := `^.*WARN.*connection refused.*\n.*ERROR.*refused by the store.*\n.*ERROR.*shared.*\n.*INFO.*store available.*\n$`
		if !regexp.MustCompile(want).MatchString(log.String()) {
			t.Errorf("log:\n%s", &log)
		}
	})
}

func TestStartIfDown_EventsComeInPairsForEachBackend(t *testing.T) {
	for suffix, want := range map[string]string{
		"":   "call wait! call wait hold",
		"-2": "call wait! call wait! call-2 wait-2 hold-2", // the store's name is not its scheme
	} {
		testLate(t, func(t *testing.T, s *lateServer) {
			s.traits = func(t *driver.Traits) { t.Backend += suffix }
			var events []string
			l := s.start(t, lock.Observe(func(_ context.Context, e lock.Event) {
				text := e.Kind.String() + strings.TrimPrefix(e.Backend, s.scheme)
				if errors.Is(e.Err, lock.ErrUnavailable) {
					text += "!"
				}
				if e.Kind != lock.EventRelease {
					events = append(events, text)
				}
			}))
			wantMatch(t, lock.TryDo(expect.Context(t), l, "a", noWork), errNoListener)
			s.upIn(10 * time.Second)
			expect.OK(t, lock.Do(expect.Context(t), l, "a", noWork))
			expect.OK(t, l.Close())
			if got := strings.Join(events, " "); got != want {
				t.Errorf("got %q, want %q", got, want)
			}
		})
	}
}
