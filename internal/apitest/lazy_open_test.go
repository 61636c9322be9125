package apitest

import (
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
	"github.com/interlock-go/lock/config"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/backoff"
	"github.com/interlock-go/lock/internal/stores/memstore"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
)

// lateServer is a store in memory whose answer to Open a test decides.
type lateServer struct {
	data          *memstore.Store
	scheme        string
	secondURL     config.Secret
	traits        func(*driver.Traits) // or nil
	answer        atomic.Pointer[openAnswer]
	dials, stores atomic.Int64 // so far, and not closed
	taken         sync.Map     // the latest driver.Claim that asked for each name
}

type openAnswer struct {
	after time.Duration
	err   error
}

var (
	errNoListener = fmt.Errorf("%w: connection refused", lock.ErrUnavailable)
	serverUp      = &openAnswer{}
	serverDown    = &openAnswer{err: errNoListener}
	serverSilent  = &openAnswer{after: 24 * time.Hour}
	loginRefused  = &openAnswer{after: time.Second, err: lock.ErrRefused}
	lateSchemes   atomic.Int64
)

type lateStore struct {
	driver.Store
	driver.Recorder
	driver.Detacher
	server *lateServer
}

func (s lateStore) Traits() driver.Traits {
	traits := s.Store.Traits()
	traits.Backend = s.server.scheme
	if s.server.traits != nil {
		s.server.traits(&traits)
	}
	return traits
}

func (s lateStore) Do(ctx context.Context, claims []*driver.Claim) {
	for _, c := range claims {
		if c.Op == driver.Take {
			s.server.taken.Store(c.Name, *c)
		}
	}
	s.Store.Do(ctx, claims)
}

func (s lateStore) Wait(ctx context.Context, c *driver.Claim) { s.Store.(driver.Waiter).Wait(ctx, c) }

func (s lateStore) Close() error {
	s.server.stores.Add(-1)
	return s.Store.Close()
}

func testLate(t *testing.T, test func(*testing.T, *lateServer)) {
	virtualtime.Test(t, func(t *testing.T) { test(t, newLateServer(t)) })
}

// newLateServer returns a server that is down. None of its stores may outlast the test.
func newLateServer(t *testing.T) *lateServer {
	s := &lateServer{data: memstore.New(), scheme: fmt.Sprint("late", lateSchemes.Add(1))}
	s.answer.Store(serverDown)
	driver.Register(func(ctx context.Context, _ *driver.URL) (driver.Store, error) {
		s.dials.Add(1)
		switch answer := s.answer.Load(); {
		case !backoff.Sleep(ctx, answer.after):
			return nil, ctx.Err()
		case answer.err != nil:
			return nil, answer.err
		}
		return s.connect(), nil
	}, s.scheme)
	t.Cleanup(func() {
		synctest.Wait()
		if n := s.stores.Load(); n != 0 {
			t.Errorf("%d stores are still open", n)
		}
	})
	return s
}

func (s *lateServer) connect() driver.Store {
	s.stores.Add(1)
	return lateStore{s.data, s.data, s.data, s}
}

// rival returns an ordinary Locker, which reaches the server at any time.
func (s *lateServer) rival(t *testing.T) lock.Locker {
	l, err := lock.New(s.connect())
	expect.OK(t, err)
	t.Cleanup(func() { l.Close() })
	return l
}

func (s *lateServer) open(ctx context.Context, t *testing.T, opts ...lock.SetupOption) (lock.Locker, error) {
	entry := config.Entry{URL: config.Secret(s.scheme + "://"), SecondURL: s.secondURL, Purpose: config.Efficiency, Shared: true, StartIfDown: true}
	set, err := config.Config{Lockers: map[string]config.Entry{"cache": entry}}.Open(ctx, opts...)
	if err != nil {
		return nil, err
	}
	t.Cleanup(func() { expect.OK(t, set.Close()) })
	return set.Locker("cache")
}

// start opens with a ctx that ends right afterwards.
func (s *lateServer) start(t *testing.T, opts ...lock.SetupOption) lock.Locker {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	l, err := s.open(ctx, t, opts...)
	expect.OK(t, err)
	return l
}

func (s *lateServer) upIn(d time.Duration) { time.AfterFunc(d, func() { s.answer.Store(serverUp) }) }

func noWork(context.Context, *lock.Handle) error { return nil }

func wantMatch(t *testing.T, err error, targets ...error) {
	t.Helper()
	for _, target := range targets {
		if !errors.Is(err, target) {
			t.Errorf("got %v, want %v", err, target)
		}
	}
}

func wantElapsed(t *testing.T, since time.Time, least, most time.Duration) {
	t.Helper()
	if d := time.Since(since); d < least || d > most {
		t.Errorf("took %v, want %v to %v", d, least, most)
	}
}

func TestStartIfDown_StartIsBounded(t *testing.T) {
	for name, c := range map[string]struct {
		answer         *openAnswer
		deadline, took time.Duration
		want           error
	}{
		"up":                  {answer: serverUp},
		"down":                {answer: serverDown},
		"silent":              {answer: serverSilent, took: 3 * time.Second},
		"short deadline":      {answer: serverSilent, deadline: time.Second, took: time.Second / 2},
		"tiny deadline":       {answer: serverSilent, deadline: time.Millisecond, took: 50 * time.Millisecond},
		"past deadline":       {answer: serverUp, deadline: -1, want: context.DeadlineExceeded},
		"refused login":       {answer: loginRefused, took: time.Second, want: lock.ErrRefused},
		"mistake and outage":  {answer: &openAnswer{err: errors.Join(errNoListener, lock.ErrInvalid)}, want: lock.ErrInvalid},
		"mistake, short time": {answer: &openAnswer{2 * time.Millisecond, lock.ErrInvalid}, deadline: time.Millisecond, took: 2 * time.Millisecond, want: lock.ErrInvalid},
	} {
		t.Run(name, func(t *testing.T) {
			testLate(t, func(t *testing.T, s *lateServer) {
				ctx, began := t.Context(), time.Now()
				if c.deadline != 0 {
					limited, cancel := context.WithTimeout(ctx, c.deadline)
					defer cancel()
					ctx = limited
				}
				s.answer.Store(c.answer)
				_, err := s.open(ctx, t)
				wantMatch(t, err, c.want)
				wantElapsed(t, began, c.took, c.took)
			})
		})
	}
}

func TestStartIfDown_CanceledStartFails(t *testing.T) {
	testLate(t, func(t *testing.T, s *lateServer) {
		s.answer.Store(serverSilent)
		ctx, cancel := context.WithCancel(t.Context())
		began := time.Now()
		time.AfterFunc(time.Second, cancel)
		_, err := s.open(ctx, t)
		wantMatch(t, err, context.Canceled)
		wantElapsed(t, began, time.Second, time.Second)
	})
}

func TestStartIfDown_RecoversSoonAfterALongOutage(t *testing.T) {
	for answer, within := range map[*openAnswer]time.Duration{serverDown: time.Second, serverSilent: 11 * time.Second} {
		testLate(t, func(t *testing.T, s *lateServer) {
			s.answer.Store(answer)
			l := s.start(t)
			for range 3000 {
				err := lock.TryDo(expect.Context(t), l, "a", noWork)
				if !errors.Is(err, lock.ErrUnavailable) || errors.Is(err, context.DeadlineExceeded) {
					t.Fatalf("got %v, want ErrUnavailable alone", err)
				}
				time.Sleep(100 * time.Millisecond)
			}
			if n := s.dials.Load(); n > 610 {
				t.Errorf("%d dials in 300 s", n)
			}
			s.answer.Store(serverUp)
			expect.OK(t, lock.Do(expect.Context(t), l, "a", noWork, lock.MaxWait(within)))
			s.dials.Store(0)
			time.Sleep(time.Hour)
			if n := s.dials.Load(); n != 0 {
				t.Errorf("%d dials after the store was open", n)
			}
		})
	}
}

func TestStartIfDown_SlowStoreOpensInTheFirstAttempt(t *testing.T) {
	testLate(t, func(t *testing.T, s *lateServer) {
		s.answer.Store(&openAnswer{after: 40 * time.Second})
		began := time.Now()
		expect.OK(t, lock.Do(expect.Context(t), s.start(t), "a", noWork))
		wantElapsed(t, began, 40*time.Second, 40*time.Second)
	})
}

func TestStartIfDown_CloseAtAnyMomentWakesWaiters(t *testing.T) {
	for _, answer := range []*openAnswer{serverDown, serverSilent, {after: 6 * time.Second}} {
		for seconds := range 10 {
			testLate(t, func(t *testing.T, s *lateServer) {
				_, err := s.rival(t).TryAcquire(expect.Context(t), "a")
				expect.OK(t, err)
				s.answer.Store(answer)
				l, waiter := s.start(t), make(chan error)
				go func() { waiter <- lock.Do(expect.Context(t), l, "a", noWork) }()
				time.Sleep(time.Duration(seconds) * time.Second)
				began := time.Now()
				expect.OK(t, l.Close())
				_, err = lock.Inspect(t.Context(), l, "a")
				for _, err := range []error{err, <-waiter, l.Close(), lock.TryDo(expect.Context(t), l, "b", noWork)} {
					wantMatch(t, err, lock.ErrClosed)
				}
				wantElapsed(t, began, 0, 100*time.Millisecond)
			})
		}
	}
}

func TestStartIfDown_SlowFailureKeepsItsCause(t *testing.T) {
	testLate(t, func(t *testing.T, s *lateServer) {
		s.answer.Store(&openAnswer{after: 6 * time.Second, err: errNoListener})
		l := s.start(t)
		for range 10 {
			time.Sleep(4 * time.Second)
			wantMatch(t, lock.TryDo(expect.Context(t), l, "a", noWork), errNoListener)
		}
	})
}

func TestStartIfDown_RefusalBesideASilentStoreFails(t *testing.T) {
	testLate(t, func(t *testing.T, s *lateServer) {
		second := newLateServer(t)
		s.answer.Store(serverSilent)
		second.answer.Store(loginRefused)
		s.secondURL = config.Secret(second.scheme + "://")
		wantMatch(t, errorOf(s.open(t.Context(), t)), lock.ErrRefused)
	})
}

func TestStartIfDown_CertificateIsBeingReplaced_IsAnOutage(t *testing.T) {
	for _, refusal := range []error{
		fmt.Errorf("%w: tls: failed to verify certificate: x509: certificate is valid for a, not b", lock.ErrRefused),
		fmt.Errorf("%w: remote error: tls: bad certificate", lock.ErrUnavailable),
		fmt.Errorf("%w: tls: private key does not match public key", lock.ErrInvalid),
	} {
		replacing := &openAnswer{err: refusal}
		for _, first := range []*openAnswer{replacing, serverDown} {
			testLate(t, func(t *testing.T, s *lateServer) {
				var log strings.Builder
				s.answer.Store(first)
				l := s.start(t, lock.Logger(slog.New(slog.NewTextHandler(&log, nil))))
				s.answer.Store(replacing)
				time.Sleep(time.Minute)
				err := lock.TryDo(expect.Context(t), l, "a", noWork)
				if !errors.Is(err, lock.ErrUnavailable) || errors.Is(err, lock.ErrRefused) || errors.Is(err, lock.ErrInvalid) {
					t.Errorf("got %v, want ErrUnavailable alone", err)
				}
				synctest.Wait()
				if n := strings.Count(log.String(), "tls: "); n != 1 {
					t.Errorf("the log has the cause %d times:\n%s", n, &log)
				}
				began := time.Now()
				s.upIn(time.Minute)
				expect.OK(t, lock.Do(t.Context(), l, "a", noWork, lock.MaxWait(time.Hour)))
				wantElapsed(t, began, time.Minute, time.Minute+time.Second)
			})
		}
	}
}
