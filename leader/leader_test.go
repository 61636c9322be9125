package leader_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/harness/child"
	"github.com/interlock-go/lock/internal/stores/memstore"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
	"github.com/interlock-go/lock/leader"
	"github.com/interlock-go/lock/locktest"
)

// line is one process's way to the store. It can be cut.
type line struct {
	*memstore.Store
	cut atomic.Bool
	err error // in place of an outage
}

func (l *line) Do(ctx context.Context, claims []*driver.Claim) {
	if !l.cut.Load() {
		l.Store.Do(ctx, claims)
		return
	}
	for _, c := range claims {
		c.Answer = driver.Answer{Err: l.err}
	}
}

func open(t *testing.T, s driver.Store, opts ...lock.SetupOption) lock.Locker {
	t.Helper()
	l, err := lock.New(s, opts...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	return l
}

// TestHundredTerms: candidates finish their work, are cut off, lose their lock, or are
// stopped. There are never two terms at once, and tokens grow. No two candidates work at
// once, unless somebody took the lock away from one.
func TestHundredTerms(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		const ttl, late = 10 * time.Second, 4 * time.Second // late is below the 5 s that Run allows
		var (
			mu      sync.Mutex
			terms   int
			working int // those apart whose lock was taken away
			last    lock.Token
			current *lock.Handle
			store   = memstore.New()
			all, ok = context.WithCancel(t.Context())
			wg      sync.WaitGroup
			shorter = leader.LockOptions(lock.Grace(time.Second)) // StopWithin counts, not this
		)
		defer ok()
		for range 4 {
			way := &line{Store: store, err: driver.ErrUnavailable}
			locker := open(t, way, lock.TTL(ttl))
			work := func(ctx context.Context, term leader.Term) error {
				h, _ := lock.FromContext(ctx)
				mu.Lock()
				if current != nil && current.Err() == nil {
					t.Errorf("term %d began while that before it was trusted", terms)
				}
				if term.Token <= last {
					t.Errorf("token %d after %d", term.Token, last)
				}
				if working++; working > 1 {
					t.Errorf("%d leaders are at work in term %d", working, terms)
				}
				if terms++; terms >= 120 {
					ok()
				}
				last, current = term.Token, h
				how := rand.N(4)
				mu.Unlock()
				leave := sync.OnceFunc(func() {
					mu.Lock()
					working--
					mu.Unlock()
				})
				defer leave()

				time.Sleep(rand.N(time.Minute))
				switch how {
				case 0: // the work is done
					return nil
				case 1: // an outage, and work that stops late
					way.cut.Store(true)
					<-ctx.Done()
					time.Sleep(late)
					way.cut.Store(false)
				case 2: // an administrator deletes the lock
					leave()
					store.Break("job")
					<-ctx.Done()
					time.Sleep(late)
				}
				return ctx.Err()
			}
			wg.Go(func() {
				for all.Err() == nil { // a new process each time
					ctx, stop := context.WithTimeout(all, rand.N(time.Hour))
					if err := leader.Run(ctx, locker, "job", work, shorter); err != nil && !errors.Is(err, context.Canceled) {
						t.Error(err)
					}
					stop()
				}
			})
		}
		wg.Wait()
	})
}

// TestHandOver: the next leader starts as soon as the first one's work has ended.
func TestHandOver(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		store := memstore.New()
		ctx, deploy := context.WithCancel(t.Context())
		var ended time.Time
		first := make(chan error, 1)
		go func() {
			first <- leader.Run(ctx, open(t, store), "job", func(ctx context.Context, _ leader.Term) error {
				<-ctx.Done()
				time.Sleep(time.Minute) // longer than a time to live: it leads until its work has ended
				ended = time.Now()
				return ctx.Err()
			})
		}()
		synctest.Wait()
		time.AfterFunc(time.Hour, deploy)
		done := errors.New("done")
		err := leader.Run(t.Context(), open(t, store), "job", func(context.Context, leader.Term) error {
			if took := time.Since(ended); ended.IsZero() || took > 100*time.Millisecond {
				t.Errorf("the next term began %v after the work of the first had ended at %v", took, ended)
			}
			return done
		})
		if !errors.Is(err, done) {
			t.Errorf("Run returned %v, want the work's error", err)
		}
		if err := <-first; err != nil {
			t.Errorf("Run of the one that was stopped: %v", err)
		}
	})
}

// TestLateWork: after a loss, the same process does not lead again before its old work has
// ended.
func TestLateWork(t *testing.T) {
	for _, c := range []struct {
		late time.Duration
		opt  leader.Option
	}{
		{4 * time.Second, leader.LockOptions()},
		{time.Minute, leader.StopWithin(2 * time.Minute)},
		{time.Hour, leader.MayOverlap()},
	} {
		virtualtime.Test(t, func(t *testing.T) {
			locks := locktest.New(t)
			terms, working, done := 0, 0, errors.New("done")
			began := time.Now()
			time.AfterFunc(time.Second, func() { locks.Lose("job") })
			err := leader.Run(t.Context(), locks, "job", func(ctx context.Context, _ leader.Term) error {
				if working++; working > 1 {
					t.Error("a second term began while the work of the first went on")
				}
				defer func() { working-- }()
				if terms++; terms == 2 {
					return done
				}
				<-ctx.Done()
				time.Sleep(c.late)
				return errors.New("what the work says after a loss")
			}, c.opt)
			if !errors.Is(err, done) || terms != 2 {
				t.Errorf("Run returned %v after %d terms", err, terms)
			}
			if took := time.Since(began) - time.Second - c.late; took < 0 || took > time.Second {
				t.Errorf("the second term began %v after the work of the first had ended", took)
			}
		})
	}
}

// TestProcessEnds runs itself in a child process, which does not survive.
func TestProcessEnds(t *testing.T) {
	if os.Getenv("LEADER_TEST_HANGS") == "" {
		cmd := child.Self("LEADER_TEST_HANGS=1")
		cmd.Args = append(cmd.Args, "-test.run=^TestProcessEnds$", "-test.timeout=1m")
		p, err := child.Start(cmd, nil)
		if err != nil {
			t.Fatal(err)
		}
		err = p.Wait()
		out := p.Output()
		if _, ok := errors.AsType[*exec.ExitError](err); !ok {
			t.Fatalf("the child ended with %v:\n%s", err, out)
		}
		for _, want := range []string{`"job" still running 5s after its term`, "no longer held at the store", "leader_test.hangs("} {
			if !strings.Contains(out, want) {
				t.Errorf("the child does not say %q:\n%s", want, out)
			}
		}
		return
	}
	virtualtime.Test(t, func(t *testing.T) {
		locks := locktest.New(t)
		time.AfterFunc(time.Second, func() { locks.Lose("job") })
		err := leader.Run(t.Context(), locks, "job", func(context.Context, leader.Term) error { return hangs() })
		fmt.Println("the process lives on, Run returned", err)
		os.Exit(0)
	})
}

//go:noinline
func hangs() error {
	time.Sleep(time.Hour)
	return nil
}

// TestNoSpinning: work that returns at once is called less and less often.
func TestNoSpinning(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		ctx, stop := context.WithTimeout(t.Context(), time.Hour)
		defer stop()
		began := time.Now()
		var calls []time.Duration
		err := leader.Run(ctx, locktest.New(t), "job", func(context.Context, leader.Term) error {
			calls = append(calls, time.Since(began))
			if len(calls) == 100 { // a long term: the next follows soon
				time.Sleep(time.Minute)
			}
			return nil
		})
		if err != nil {
			t.Error(err)
		}
		if len(calls) < 300 || len(calls) > 370 {
			t.Fatalf("%d terms in an hour, want one each 10s", len(calls))
		}
		if calls[2] > time.Second {
			t.Errorf("the third term began after %v, want less than a second", calls[2])
		}
		if pause := calls[100] - calls[99] - time.Minute; pause > time.Second {
			t.Errorf("%v without a leader after a long term", pause)
		}
	})
}

// TestOutageAndRefusal: an outage passes, a wrong password does not.
func TestOutageAndRefusal(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		done := errors.New("done")
		way := &line{Store: memstore.New(), err: driver.ErrUnavailable}
		way.cut.Store(true)
		time.AfterFunc(time.Hour, func() { way.cut.Store(false) })
		began := time.Now()
		// A Locker whose Acquire gives up ends no campaign either.
		for _, l := range []lock.Locker{open(t, way), open(t, way, lock.MaxWait(time.Second))} {
			err := leader.Run(t.Context(), l, "job", func(context.Context, leader.Term) error { return done })
			if !errors.Is(err, done) || time.Since(began) < time.Hour {
				t.Errorf("after an outage of an hour: %v after %v", err, time.Since(began))
			}
		}

		wrong := &line{Store: memstore.New(), err: errors.New("WRONGPASS")}
		wrong.cut.Store(true)
		never := func(context.Context, leader.Term) error { t.Error("it leads"); return nil }
		began = time.Now()
		if err := leader.Run(t.Context(), open(t, wrong), "job", never); !errors.Is(err, lock.ErrRefused) || time.Since(began) > time.Second {
			t.Errorf("with a wrong password: %v after %v", err, time.Since(began))
		}
	})
}

// TestEnds: how Run ends, and with what.
func TestEnds(t *testing.T) {
	flush := errors.New("flush: disk full")
	for _, c := range []struct {
		what string
		stop func(cancel func(), l lock.Locker)
		says error // the work, when its ctx has ended; nil: ctx's error
		want error
	}{
		{"the end of ctx", func(cancel func(), _ lock.Locker) { cancel() }, nil, nil},
		{"the end of ctx, and an error of the work", func(cancel func(), _ lock.Locker) { cancel() }, flush, flush},
		{"Close", func(_ func(), l lock.Locker) { l.Close() }, nil, lock.ErrClosed},
	} {
		virtualtime.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			l := locktest.New(t)
			time.AfterFunc(time.Minute, func() { c.stop(cancel, l) })
			err := leader.Run(ctx, l, "job", func(ctx context.Context, _ leader.Term) error {
				<-ctx.Done()
				if c.says != nil {
					return c.says
				}
				return ctx.Err()
			})
			if !errors.Is(err, c.want) {
				t.Errorf("%s: %v, want %v", c.what, err, c.want)
			}
		})
	}
}

// tied is a store whose locks end with a session, so that there is no Grace.
type tied struct{ *memstore.Store }

func (s tied) Traits() driver.Traits {
	t := s.Store.Traits()
	t.Ends = driver.EndsSession
	return t
}

func TestInvalid(t *testing.T) {
	l := open(t, memstore.New())
	lead := func(context.Context, leader.Term) error { t.Error("it leads"); return errors.New("it leads") }
	for what, err := range map[string]error{
		"no Locker":        leader.Run(t.Context(), nil, "job", lead),
		"no function":      leader.Run(t.Context(), l, "job", nil),
		"no name":          leader.Run(t.Context(), l, "", lead),
		"a nil Option":     leader.Run(t.Context(), l, "job", lead, nil),
		"StopWithin(0)":    leader.Run(t.Context(), l, "job", lead, leader.StopWithin(0)),
		"StopWithin(5)":    leader.Run(t.Context(), open(t, tied{memstore.New()}), "job", lead, leader.StopWithin(5)),
		"a TTL of a month": leader.Run(t.Context(), l, "job", lead, leader.LockOptions(lock.TTL(1000*time.Hour))),
	} {
		if !errors.Is(err, lock.ErrInvalid) {
			t.Errorf("%s: %v", what, err)
		}
	}
}

// TestOneLeader: not several, also on a Locker whose locks are shared.
func TestOneLeader(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		l := open(t, memstore.New(), lock.Shared())
		ctx, stop := context.WithTimeout(t.Context(), time.Hour)
		defer stop()
		if e, err := leader.Of(ctx, l, "job"); e != nil || err != nil {
			t.Errorf("before the election %v leads: %v", e, err)
		}
		var leaders atomic.Int32
		var wg sync.WaitGroup
		for i := range 3 {
			wg.Go(func() {
				owner := leader.LockOptions(lock.Owner(fmt.Sprint("web-", i)))
				err := leader.Run(ctx, l, "job", func(ctx context.Context, term leader.Term) error {
					leaders.Add(1)
					e, err := leader.Of(ctx, l, "job")
					if err != nil || e == nil || e.Owner != fmt.Sprint("web-", i) || lock.Token(e.Token) != term.Token {
						t.Errorf("web-%d leads with token %d, Of says %+v, %v", i, term.Token, e, err)
					}
					<-ctx.Done()
					return nil
				}, owner)
				if err != nil {
					t.Error(err)
				}
			})
		}
		time.Sleep(time.Minute)
		if n := leaders.Load(); n != 1 {
			t.Errorf("%d leaders", n)
		}
		wg.Wait()
	})
}
