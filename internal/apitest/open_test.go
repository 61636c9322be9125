package apitest

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/engine/settings"
	"github.com/interlock-go/lock/internal/stores/memstore"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
)

var schemes atomic.Int64

// registerTest registers open under a scheme of the test's own.
func registerTest(t *testing.T, open driver.Opener) (scheme string) {
	t.Helper()
	scheme = fmt.Sprintf("test-%d", schemes.Add(1))
	driver.Register(open, scheme)
	return scheme
}

// shutCounter returns a fake that counts the calls of its Close.
func shutCounter() (*fake, *atomic.Int64) {
	f, n := newFake(), new(atomic.Int64)
	f.shut = func() error { n.Add(1); return nil }
	return f, n
}

// defaultsOf returns the settings to which l applies a call's options.
func defaultsOf(t *testing.T, l lock.Locker) (defaults settings.Lock) {
	l.TryAcquire(t.Context(), "n", settings.Func(func(s *settings.Lock) error { defaults = *s; return lock.ErrInvalid }))
	return defaults
}

// soon waits until the condition holds, for 5 s.
func soon(t *testing.T, what string, holds func() bool) {
	t.Helper()
	for deadline := time.Now().Add(5 * time.Second); !holds(); time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("not within 5 s: %s", what)
		}
	}
}

func TestOpen(t *testing.T) {
	f, shut := shutCounter()
	var got *driver.URL
	scheme := registerTest(t, func(_ context.Context, u *driver.URL) (driver.Store, error) {
		got = u
		u.Str("prefix", "")
		return f, u.Check()
	})
	l, err := lock.Open(t.Context(), scheme+"://u:p@h:1/a?prefix=x&ttl=7s&grace=2s&owner=from+url&token_base=100&renew=false", lock.Owner("from code"))
	if err != nil {
		t.Fatal(err)
	}
	if got.User != "u" || got.Path != "a" || got.Hosts[0] != "h:1" {
		t.Errorf("the Opener got %v", got)
	}
	h, err := l.Acquire(expect.Context(t), "name")
	if err != nil {
		t.Fatal(err)
	}
	if token, _ := h.Token(); token != 101 {
		t.Errorf("token %d, want 101: token_base=100", token)
	}
	if req := f.requests[0]; h.TTL() != 7*time.Second || req.TTL != 9*time.Second || req.Owner != "from code" {
		t.Errorf("TTL %v; the backend was asked for %v as %q", h.TTL(), req.TTL, req.Owner)
	}
	if !defaultsOf(t, l).NoRenew {
		t.Error("renew=false was not heeded")
	}
	h2, err := l.Acquire(expect.Context(t), "another", lock.TTL(8*time.Second))
	if err != nil {
		t.Fatal(err)
	}
	if h2.TTL() != 8*time.Second {
		t.Errorf("TTL %v of an acquisition with its own, want 8s", h2.TTL())
	}
	if err := l.Close(); err != nil || shut.Load() != 1 {
		t.Errorf("Close: %v; the backend was closed %d times", err, shut.Load())
	}
}

func TestOpenCallersOptionsWin(t *testing.T) {
	f := newFake()
	scheme := registerTest(t, func(_ context.Context, u *driver.URL) (driver.Store, error) { return f, u.Check() })
	l, err := lock.Open(t.Context(), scheme+"://h?ttl=7s&max_hold=1h&min_hold=5ms", lock.TTL(9*time.Second), lock.MaxHold(2*time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	h, err := l.Acquire(expect.Context(t), "name")
	if err != nil {
		t.Fatal(err)
	}
	if s := defaultsOf(t, l); h.TTL() != 9*time.Second || s.MaxHold != 2*time.Hour || s.MinHold != 5*time.Millisecond {
		t.Errorf("TTL %v, MaxHold %v, MinHold %v", h.TTL(), s.MaxHold, s.MinHold)
	}
}

// Every mistake that can be found without a connection is found before the
// Opener is called.
func TestOpenRefusesBeforeDialling(t *testing.T) {
	scheme := registerTest(t, func(context.Context, *driver.URL) (driver.Store, error) {
		t.Error("the Opener was called")
		return nil, errors.New("called")
	})
	for _, c := range []struct{ query, want string }{
		{"ttl=120", `parameter "ttl": a duration needs a unit`},
		{"ttl=1e3", `parameter "ttl"`},
		{"ttl=", `parameter "ttl"`},
		{"ttl=-5s", `parameter "ttl" is negative`},
		{"ttl=0s", `parameter "ttl"`},
		{"ttl=10y", `parameter "ttl"`},
		{"ttl=5s&ttl=6s", `parameter "ttl" is given twice`},
		{"grace=5", `parameter "grace"`},
		{"max_hold=0s", `parameter "max_hold"`},
		{"min_hold=x", `parameter "min_hold"`},
		{"renew=perhaps", `parameter "renew"`},
		{"token_base=-1", `parameter "token_base"`},
		{"token_base=9223372036854775808", `parameter "token_base"`},
		{"owner=" + strings.Repeat("o", lock.MaxOwnerLen+1), `parameter "owner"`},
	} {
		l, err := lock.Open(t.Context(), scheme+"://h?"+c.query)
		if l != nil || !errors.Is(err, lock.ErrInvalid) || !strings.Contains(err.Error(), c.want) {
			t.Errorf("?%s: %v, %v; want ErrInvalid with %s", c.query, l, err, c.want)
		}
		if n := strings.Count(err.Error(), lock.ErrInvalid.Error()); n != 1 {
			t.Errorf("?%s: says %q %d times: %v", c.query, lock.ErrInvalid, n, err)
		}
	}
	for what, open := range map[string]func() (lock.Locker, error){
		"nil context": func() (lock.Locker, error) { return lock.Open(nil, scheme+"://h") }, //nolint:staticcheck // the point
		"nil option":  func() (lock.Locker, error) { return lock.Open(t.Context(), scheme+"://h", nil) },
		"nil Option":  func() (lock.Locker, error) { return lock.Open(t.Context(), scheme+"://h", lock.Option(nil)) },
		"bad option":  func() (lock.Locker, error) { return lock.Open(t.Context(), scheme+"://h", lock.TTL(-1)) },
		"bad URL":     func() (lock.Locker, error) { return lock.Open(t.Context(), scheme+"://h:0") },
		"empty URL":   func() (lock.Locker, error) { return lock.Open(t.Context(), "") },
	} {
		if l, err := open(); l != nil || !errors.Is(err, lock.ErrInvalid) {
			t.Errorf("%s: %v, %v", what, l, err)
		}
	}
}

func TestOpenUnknownScheme(t *testing.T) {
	one := registerTest(t, func(context.Context, *driver.URL) (driver.Store, error) { return newFake(), nil })
	two := registerTest(t, func(context.Context, *driver.URL) (driver.Store, error) { return newFake(), nil })
	_, err := lock.Open(t.Context(), "redsi://h")
	if !errors.Is(err, lock.ErrInvalid) || !strings.Contains(err.Error(), `unknown scheme "redsi" (have `) ||
		!strings.Contains(err.Error(), one) || !strings.Contains(err.Error(), two) {
		t.Errorf("got %v", err)
	}
	if _, err := lock.Open(t.Context(), "mysql://h"); err == nil || !strings.Contains(err.Error(), `import _ "github.com/interlock-go/lock/mysql"`) {
		t.Errorf("got %v", err)
	}
}

func TestOpenErrors(t *testing.T) {
	cause := errors.New("connection refused")
	for _, c := range []struct {
		err  error
		want []error
	}{
		{cause, []error{cause, lock.ErrRefused}},
		{&net.OpError{Op: "dial", Err: cause}, []error{cause, lock.ErrUnavailable}},
		{&net.OpError{Op: "dial", Err: os.NewSyscallError("connect", syscall.ECONNREFUSED)}, []error{syscall.ECONNREFUSED, lock.ErrUnavailable}},
		{&fs.PathError{Op: "mkdir", Path: "/locks", Err: syscall.EACCES}, []error{syscall.EACCES, lock.ErrRefused}},
		{&fs.PathError{Op: "open", Path: "/locks", Err: syscall.EMFILE}, []error{syscall.EMFILE, lock.ErrUnavailable}},
		{context.DeadlineExceeded, []error{context.DeadlineExceeded, lock.ErrUnavailable}},
		{fmt.Errorf("%w: %w", lock.ErrUnsupported, cause), []error{cause, lock.ErrUnsupported}},
		{fmt.Errorf("%w: a path", lock.ErrInvalid), []error{lock.ErrInvalid}},
	} {
		scheme := registerTest(t, func(context.Context, *driver.URL) (driver.Store, error) { return nil, c.err })
		l, err := lock.Open(t.Context(), scheme+"://h")
		if l != nil || !strings.HasPrefix(err.Error(), "open "+scheme+": ") {
			t.Errorf("%v: %v, %v", c.err, l, err)
		}
		for _, want := range c.want {
			if !errors.Is(err, want) {
				t.Errorf("%v is not %v", err, want)
			}
		}
		if errors.Is(err, lock.ErrUnavailable) != errors.Is(errors.Join(c.want...), lock.ErrUnavailable) {
			t.Errorf("%v: whether it is ErrUnavailable is wrong", err)
		}
	}
	scheme := registerTest(t, func(context.Context, *driver.URL) (driver.Store, error) { return (*fake)(nil), nil })
	if l, err := lock.Open(t.Context(), scheme+"://h"); l != nil || err == nil {
		t.Errorf("a nil Backend: %v, %v", l, err)
	}
}

// An Opener that does not call Check lets no unknown parameter through, and what
// it opened does not stay open.
func TestOpenUnreadParameter(t *testing.T) {
	f, shut := shutCounter()
	scheme := registerTest(t, func(_ context.Context, u *driver.URL) (driver.Store, error) {
		u.Str("prefix", "")
		return f, nil
	})
	if l, err := lock.Open(t.Context(), scheme+"://h?tll=5s"); l != nil || !errors.Is(err, lock.ErrInvalid) || !strings.Contains(err.Error(), `"tll" is unknown (did you mean "ttl"?`) {
		t.Errorf("got %v, %v", l, err)
	}
	if shut.Load() != 1 {
		t.Errorf("the store was closed %d times, want once", shut.Load())
	}
}

func TestOpenClosesWhatNewRefuses(t *testing.T) {
	f, shut := shutCounter()
	scheme := registerTest(t, func(context.Context, *driver.URL) (driver.Store, error) { return f, nil })
	if l, err := lock.Open(t.Context(), scheme+"://h?ttl=2h"); l != nil || !errors.Is(err, lock.ErrInvalid) {
		t.Errorf("a TTL above MaxTTL: %v, %v", l, err)
	}
	if shut.Load() != 1 {
		t.Errorf("the backend was closed %d times, want once", shut.Load())
	}
}

// An Opener that hangs does not hold up Open, and what it returns in the end is
// closed.
func TestOpenObeysContext(t *testing.T) {
	f, shut := shutCounter()
	called, goOn := make(chan struct{}, 2), make(chan struct{})
	scheme := registerTest(t, func(context.Context, *driver.URL) (driver.Store, error) {
		called <- struct{}{}
		<-goOn
		return f, nil
	})
	for what, open := range map[string]func(context.Context) error{
		"Open": func(ctx context.Context) error { _, err := lock.Open(ctx, scheme+"://h"); return err },
	} {
		ctx, cancel := context.WithCancel(t.Context())
		errs := make(chan error, 1)
		go func() { errs <- open(ctx) }()
		<-called
		cancelled := time.Now()
		cancel()
		select {
		case err := <-errs:
			if took := time.Since(cancelled); took > 100*time.Millisecond {
				t.Errorf("%s returned %v after its ctx ended", what, took)
			}
			if !errors.Is(err, context.Canceled) || !errors.Is(err, lock.ErrUnavailable) {
				t.Errorf("%s: %v", what, err)
			}
		case <-time.After(5 * time.Second):
			t.Fatalf("%s did not return within 5 s", what)
		}
		if err := open(ctx); !errors.Is(err, context.Canceled) {
			t.Errorf("%s with a ctx that is over: %v", what, err)
		}
	}
	close(goOn)
	soon(t, "what the Openers returned late is closed", func() bool { return shut.Load() == 1 })
	if len(called) != 0 {
		t.Error("an Opener was called although the ctx was over")
	}
}

func TestRegisterPanics(t *testing.T) {
	open := func(context.Context, *driver.URL) (driver.Store, error) { return newFake(), nil }
	taken := registerTest(t, open)
	for what, register := range map[string]func(){
		"nil Opener":  func() { driver.Register(nil, "test-nil") },
		"no scheme":   func() { driver.Register(open) },
		"taken":       func() { driver.Register(open, taken) },
		"upper case":  func() { driver.Register(open, "Test") },
		"empty":       func() { driver.Register(open, "") },
		"with colon":  func() { driver.Register(open, "test:") },
		"digit first": func() { driver.Register(open, "1test") },
	} {
		func() {
			defer func() {
				if recover() == nil {
					t.Errorf("%s: no panic", what)
				}
			}()
			register()
		}()
	}
}

func TestTimeout_TooShort_IsNamed(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		within := func(d time.Duration) context.Context {
			ctx, cancel := context.WithTimeout(t.Context(), d)
			t.Cleanup(cancel)
			return ctx
		}
		want := func(err, class error, text string) {
			t.Helper()
			if !errors.Is(err, class) || !strings.Contains(err.Error(), text) {
				t.Errorf("got %v, want %v with %q", err, class, text)
			}
		}
		silent := registerTest(t, func(ctx context.Context, _ *driver.URL) (driver.Store, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		})
		_, err := lock.Open(within(5), silent+"://")
		want(err, lock.ErrUnavailable, "needs a unit")
		_, err = lock.Open(within(time.Second), silent+"://")
		want(err, context.DeadlineExceeded, "deadline of 1s")

		l, err := lock.New(memstore.New())
		expect.OK(t, err)
		defer l.Close()
		_, err = l.Acquire(within(0), "n")
		want(err, lock.ErrUnavailable, "before the store was asked")
		_, err = l.TryAcquire(within(0), "n")
		want(err, context.DeadlineExceeded, "before the store was asked")
		_, err = l.Acquire(t.Context(), "n")
		expect.OK(t, err)
		_, err = l.Acquire(t.Context(), "n", lock.MaxWait(5))
		want(err, lock.ErrHeld, "5ns (MaxWait needs a unit")
	})
}
