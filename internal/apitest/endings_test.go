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
	"github.com/interlock-go/lock/fence"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
	"github.com/interlock-go/lock/leader"
	"github.com/interlock-go/lock/locktest"
	"github.com/interlock-go/lock/once"
)

var errKilled = errors.New("signal: killed")

// results are what a function returns.
var results = map[string]error{
	"nil": nil, "canceled": context.Canceled, "killed": errKilled,
	"unconfirmed": fmt.Errorf("fence: %w", fence.ErrUnconfirmed),
}

// The columns of endings.
const (
	plainCall = iota
	fencedCall
	runCall
	spreadCall
)

// endings has what each call reports after some events, when its function then returns a result.
// "err" is that result. "lost" and "closed" are matched by errors.Is, or are only in the text if
// they stand in parentheses. "again" is a further term.
var endings = []struct {
	events, result string
	want           [4]string
}{
	{"", "nil", [...]string{"nil", "nil", "again", "again"}},
	{"", "canceled", [...]string{"err", "err", "err", "again logged"}},
	{"", "killed", [...]string{"err", "err", "err", "again logged"}},
	{"", "unconfirmed", [...]string{"err", "err", "err", "again logged"}},

	{"lose", "nil", [...]string{"lost", "nil", "again", "again"}},
	{"lose", "canceled", [...]string{"err lost", "err lost", "again", "again"}},
	{"lose", "killed", [...]string{"err lost", "err lost", "again", "again"}},
	{"lose", "unconfirmed", [...]string{"err (lost)", "err (lost)", "again", "again"}},

	{"cancel", "nil", [...]string{"nil", "nil", "nil", "nil"}},
	{"cancel", "canceled", [...]string{"err", "err", "nil", "nil"}},
	{"cancel", "killed", [...]string{"err", "err", "err", "nil logged"}},
	{"cancel", "unconfirmed", [...]string{"err", "err", "err", "nil logged"}},

	{"close", "nil", [...]string{"nil", "nil", "closed", "closed"}},
	{"close", "canceled", [...]string{"err", "err", "closed", "closed"}},
	{"close", "killed", [...]string{"err", "err", "err closed", "closed logged"}},
	{"close", "unconfirmed", [...]string{"err", "err", "err closed", "closed logged"}},

	{"cancel close", "nil", [...]string{"nil", "nil", "nil", "nil"}},
	{"cancel close", "canceled", [...]string{"err", "err", "nil", "nil"}},
	{"cancel close", "killed", [...]string{"err", "err", "err", "nil logged"}},
	{"close cancel", "canceled", [...]string{"err", "err", "nil", "nil"}},
	{"close cancel", "killed", [...]string{"err", "err", "err", "nil logged"}},

	{"lose cancel", "nil", [...]string{"lost", "nil", "nil", "nil"}},
	{"lose cancel", "canceled", [...]string{"err lost", "err lost", "nil", "nil"}},
	{"cancel lose", "killed", [...]string{"err lost", "err lost", "nil", "nil"}},
	{"lose close", "killed", [...]string{"err lost", "err lost", "closed", "closed"}},
	{"close lose", "killed", [...]string{"err lost", "err lost", "err closed", "closed logged"}},
}

// lockedCall runs fn under the lock "n".
type lockedCall func(ctx context.Context, l lock.Locker, fn func() error) error

var lockedCalls = []struct {
	name   string
	column int
	call   lockedCall
}{
	{"Do", plainCall, func(ctx context.Context, l lock.Locker, fn func() error) error {
		return lock.Do(ctx, l, "n", func(context.Context, *lock.Handle) error { return fn() })
	}},
	{"TryDo", plainCall, func(ctx context.Context, l lock.Locker, fn func() error) error {
		return lock.TryDo(ctx, l, "n", func(context.Context, *lock.Handle) error { return fn() })
	}},
	{"once", plainCall, func(ctx context.Context, l lock.Locker, fn func() error) error {
		return once.Do(ctx, l, "n", time.Now().Truncate(time.Hour), func(context.Context, once.Run) error { return fn() })
	}},
	{"once with a further lock", plainCall, func(ctx context.Context, l lock.Locker, fn func() error) error {
		return once.TryDo(ctx, l, "job", time.Now().Truncate(time.Hour), func(context.Context, once.Run) error { return fn() }, once.Lock("n"))
	}},
	{"fenced Do", fencedCall, func(ctx context.Context, l lock.Locker, fn func() error) error {
		f, err := lock.Fenced(l, lock.FencingVolatile)
		if err != nil {
			return err
		}
		return f.Do(ctx, "n", func(context.Context, *lock.FencedHandle) error { return fn() })
	}},
	{"Run", runCall, func(ctx context.Context, l lock.Locker, fn func() error) error {
		return leader.Run(ctx, l, "n", func(context.Context, leader.Term) error { return fn() })
	}},
	{"Spread", spreadCall, func(ctx context.Context, l lock.Locker, fn func() error) error {
		return leader.Spread(ctx, l, "group", []string{"n"}, func(context.Context, string, leader.Term) error { return fn() })
	}},
}

func TestEndings(t *testing.T) {
	for _, c := range lockedCalls {
		for _, e := range endings {
			t.Run(c.name+"/"+e.events+"/"+e.result, func(t *testing.T) {
				virtualtime.Test(t, func(t *testing.T) {
					if got := endingOf(t, c.call, strings.Fields(e.events), results[e.result]); got != e.want[c.column] {
						t.Errorf("got %q, want %q", got, e.want[c.column])
					}
				})
			})
		}
	}
}

// errorLog notes whether a record had a certain error.
type errorLog struct {
	want error
	seen atomic.Bool
}

func (*errorLog) Enabled(context.Context, slog.Level) bool { return true }
func (l *errorLog) WithAttrs([]slog.Attr) slog.Handler     { return l }
func (l *errorLog) WithGroup(string) slog.Handler          { return l }

func (l *errorLog) Handle(_ context.Context, r slog.Record) error {
	for a := range r.Attrs {
		if err, ok := a.Value.Any().(error); ok && errors.Is(err, l.want) {
			l.seen.Store(true)
		}
	}
	return nil
}

// endingOf makes one call, and describes its end in the words of endings.
func endingOf(t *testing.T, call lockedCall, events []string, result error) string {
	log := &errorLog{want: result}
	l := locktest.New(t, lock.Logger(slog.New(log)))
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var closing sync.WaitGroup
	defer closing.Wait()
	actions := map[string]func(){
		"lose":   func() { l.Lose("n") },
		"cancel": cancel,
		"close":  func() { closing.Go(func() { wantErr(t, "Close", l.Close()) }) },
	}
	var calls atomic.Int32
	err := call(ctx, l, func() error {
		if calls.Add(1) > 1 {
			cancel()
			return nil
		}
		for _, event := range events {
			actions[event]()
			time.Sleep(time.Second)
		}
		return result
	})
	t.Log(err)
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		t.Error("the call lasted until its deadline")
	}
	words := describeError(t, err, result)
	if calls.Load() > 1 && err == nil {
		words = []string{"again"}
	}
	if log.seen.Load() {
		words = append(words, "logged")
	}
	return strings.Join(words, " ")
}

func describeError(t *testing.T, err, result error) (words []string) {
	if err == nil {
		return []string{"nil"}
	}
	if errors.Is(err, result) {
		words = append(words, "err")
	}
	for _, end := range []struct {
		word string
		err  error
	}{{"lost", lock.ErrLost}, {"closed", lock.ErrClosed}} {
		switch n := strings.Count(err.Error(), end.word); {
		case n > 1:
			t.Errorf("%q stands %d times in %q", end.word, n, err)
		case errors.Is(err, end.err):
			words = append(words, end.word)
		case n == 1:
			words = append(words, "("+end.word+")")
		}
	}
	return words
}

func TestClose_SlowFunction_IsNamed(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		l := locktest.New(t)
		done := make(chan error, 1)
		go func() {
			done <- lock.Do(t.Context(), l, "export", func(context.Context, *lock.Handle) error {
				time.Sleep(time.Minute)
				return nil
			}, lock.Detachable())
		}()
		synctest.Wait()
		err := l.Close()
		wantErr(t, "Close", err, lock.ErrUnavailable)
		if text := fmt.Sprint(err); strings.Contains(text, "store") || !strings.Contains(text, `"export": the function`) {
			t.Errorf("Close: %v, want an error that names only the function's lock", err)
		}
		wantErr(t, "Do, after the TTL", <-done, lock.ErrLost)
	})
}
