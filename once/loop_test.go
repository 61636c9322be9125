package once_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strings"
	"sync"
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

var (
	hourly = once.Every(time.Hour)
	errJob = errors.New("the job's error")
)

// journal has the lines of a log, or of a test's jobs.
type journal struct {
	mu   sync.Mutex
	text strings.Builder
}

func (j *journal) Write(line []byte) (int, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.text.Write(line)
}

func (j *journal) String() string {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.text.String()
}

func (j *journal) logger() lock.SetupOption {
	return lock.Logger(slog.New(slog.NewTextHandler(j, nil)))
}

func (j *journal) wantCount(t *testing.T, part string, want int) {
	t.Helper()
	if got := strings.Count(j.String(), part); got != want {
		t.Errorf("got %q %d times, want %d:\n%s", part, got, want, j)
	}
}

// startLoop runs Loop until the test ends, and then wants nil.
func startLoop(t *testing.T, l lock.Locker, schedule once.ScheduleOption, fn func(context.Context, once.Run) error, opts ...lock.Option) {
	var loop sync.WaitGroup
	loop.Go(func() { wantErr(t, once.Loop(t.Context(), l, "job", schedule, fn, opts...), nil) })
	t.Cleanup(loop.Wait)
}

// Virtual time begins at midnight UTC.
func TestLoop_ThreeHostsWithFailuresAndOutages_EachPeriodSucceedsOnce(t *testing.T) {
	for seed := range uint64(5) {
		virtualtime.Test(t, func(t *testing.T) {
			var log, done journal
			l, random := locktest.New(t), rand.New(rand.NewPCG(seed, 1))
			var running sync.Mutex
			attempts := map[time.Time]int{}
			for range 3 {
				startLoop(t, l.Another(log.logger()), hourly, func(_ context.Context, r once.Run) error {
					running.Lock() // which would stop virtual time if runs overlapped
					defer running.Unlock()
					time.Sleep(time.Second)
					attempts[r.Scheduled]++
					if random.IntN(3) > 0 && attempts[r.Scheduled] < 9 { // there is time for nine
						return errJob
					}
					fmt.Fprintln(&done, r.Scheduled.Hour(), "done")
					return nil
				})
			}
			midnight := time.Now()
			var want strings.Builder
			for hour := range 24 {
				time.Sleep(time.Until(midnight.Add(time.Duration(hour)*time.Hour + 50*time.Minute)))
				fmt.Fprintln(&want, hour, "done")
				if done.String() != want.String() {
					t.Fatalf("seed %d: got the periods\n%s\nwant each up to %d once; log:\n%s", seed, &done, hour, &log)
				}
				l.Away(hour%3 == 0)
				time.Sleep(20 * time.Minute) // into the next period
				l.Away(false)
			}
		})
	}
}

func TestLoop_JobKeepsFailing_RetriesWithGrowingPausesAndNeverEnds(t *testing.T) {
	for _, result := range []error{errJob, lock.ErrRefused, lock.ErrInvalid, lock.ErrClosed, lock.ErrHeld, once.ErrMissed, context.Canceled} {
		virtualtime.Test(t, func(t *testing.T) {
			var log, runs journal
			startLoop(t, locktest.New(t, log.logger()), hourly, func(_ context.Context, r once.Run) error {
				fmt.Fprintln(&runs, r.Scheduled.Hour())
				return result
			})
			time.Sleep(time.Hour + time.Millisecond)
			attempts := strings.Count(runs.String(), "0")
			if attempts != 11 {
				t.Errorf("%v: %d attempts in an hour, want 11", result, attempts)
			}
			runs.wantCount(t, "1", 1) // on time, although a pause was under way
			log.wantCount(t, `level=ERROR msg="once: the job failed"`, attempts+1)
		})
	}
}

func TestLoop_AnotherHostRunsLong_LogsNoErrorAndSkipsToTheCurrentPeriod(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		var log, runs journal
		l := locktest.New(t, log.logger())
		for _, host := range []lock.Locker{l, l.Another(log.logger())} {
			startLoop(t, host, hourly, func(_ context.Context, r once.Run) error {
				fmt.Fprintf(&runs, "%d after %d,", r.Scheduled.Hour(), r.Previous.Hour())
				if r.Previous.IsZero() {
					time.Sleep(150 * time.Minute)
				}
				return nil
			})
		}
		time.Sleep(190 * time.Minute)
		if got, want := runs.String(), "0 after 0,2 after 0,3 after 2,"; got != want {
			t.Errorf("got the runs %q, want %q", got, want)
		}
		log.wantCount(t, "level=", 2)
		log.wantCount(t, "level=INFO", 2)
	})
}

func TestLoop_SuccessIsNotRecorded_WritesTheRecordWithoutRepeating(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		var log, runs journal
		l := locktest.New(t, log.logger())
		startLoop(t, l, hourly, func(context.Context, once.Run) error {
			fmt.Fprintln(&runs, "ran")
			l.Away(true)
			time.AfterFunc(10*time.Minute, func() { l.Away(false) })
			return nil
		})
		time.Sleep(30 * time.Minute)
		runs.wantCount(t, "ran", 1)
		log.wantCount(t, once.ErrNotRecorded.Error(), 1)
		wantLast(t, l, time.Now().UTC().Truncate(time.Hour))
	})
}

func TestLoop_StartedTooLate_LogsOnceAndRunsTheNextPeriod(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		var log, runs journal
		time.Sleep(10 * time.Minute)
		startLoop(t, locktest.New(t, log.logger()), hourly, func(_ context.Context, r once.Run) error {
			fmt.Fprint(&runs, r.Scheduled.Hour())
			return nil
		}, once.StartWithin(time.Minute))
		time.Sleep(time.Hour)
		log.wantCount(t, once.ErrMissed.Error(), 1)
		if runs.String() != "1" {
			t.Errorf("got the runs %q, want only that of 01:00", &runs)
		}
	})
}

func TestLoop_ScheduleWithOneFutureTime_RunsThenAndKeepsWaiting(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		var runs journal
		at := time.Now().Add(48 * time.Hour)
		startLoop(t, locktest.New(t), once.Schedule(func(after time.Time) time.Time {
			if after.Before(at) {
				return at
			}
			return time.Time{}
		}), func(context.Context, once.Run) error {
			fmt.Fprintln(&runs, time.Since(at))
			return nil
		})
		time.Sleep(96 * time.Hour)
		if runs.String() != "0s\n" {
			t.Errorf("got runs with the delays %q, want one on time", &runs)
		}
	})
}

func TestLoop_CtxOrClose_EndsItAtOnce(t *testing.T) {
	for state, prepare := range map[string]func(*locktest.Locker) func(context.Context, once.Run) error{
		"asleep": func(*locktest.Locker) func(context.Context, once.Run) error { return succeed },
		"between retries": func(*locktest.Locker) func(context.Context, once.Run) error {
			return func(context.Context, once.Run) error { return errJob }
		},
		"at work": func(*locktest.Locker) func(context.Context, once.Run) error {
			return func(ctx context.Context, _ once.Run) error { <-ctx.Done(); return ctx.Err() }
		},
		"waiting": func(l *locktest.Locker) func(context.Context, once.Run) error {
			l.Another().TryAcquire(context.Background(), "job")
			return succeed
		},
		"in an outage": func(l *locktest.Locker) func(context.Context, once.Run) error {
			l.Away(true)
			return succeed
		},
	} {
		for _, want := range []error{nil, lock.ErrClosed} {
			t.Run(fmt.Sprint(state, ", ", want), func(t *testing.T) {
				virtualtime.Test(t, func(t *testing.T) {
					var log journal
					l := locktest.New(t, log.logger())
					fn, ended := prepare(l), make(chan error, 1)
					ctx, cancel := context.WithCancel(t.Context())
					defer cancel()
					go func() { ended <- once.Loop(ctx, l, "job", hourly, fn) }()
					time.Sleep(30*time.Minute + time.Millisecond)
					logged := strings.Count(log.String(), "once:")
					if want == nil {
						cancel()
					} else {
						go l.Close()
					}
					synctest.Wait()
					select {
					case err := <-ended:
						wantErr(t, err, want)
					default:
						t.Error("Loop has not returned")
					}
					log.wantCount(t, "once:", logged)
				})
			})
		}
	}
}

// refusing is a store whose login has lost a right.
type refusing struct {
	*memstore.Store
	right string
}

func (s refusing) ReadRecord(ctx context.Context, name string) (int64, error) {
	if s.right == "read" {
		return 0, lock.ErrRefused
	}
	return s.Store.ReadRecord(ctx, name)
}

func (s refusing) RaiseRecord(context.Context, string, int64) error { return lock.ErrRefused }

func TestLoop_ErrorThatCannotPass_IsReturned(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		on := func(s driver.Store) lock.Locker {
			l, err := lock.New(s)
			expect.OK(t, err)
			t.Cleanup(func() { l.Close() })
			return l
		}
		ctx, l := expect.Context(t), locktest.New(t)
		var none context.Context
		interval := once.Schedule(func(after time.Time) time.Time { return after.Add(time.Hour) })
		wantErr(t, once.Loop(ctx, on(refusing{memstore.New(), "read"}), "job", hourly, succeed), lock.ErrRefused)
		wantErr(t, once.Loop(ctx, on(refusing{memstore.New(), "write"}), "job", hourly, succeed), lock.ErrRefused)
		wantErr(t, once.Loop(ctx, on(struct{ driver.Store }{memstore.New()}), "job", hourly, succeed), lock.ErrUnsupported)
		for _, err := range []error{
			once.Loop(none, l, "job", hourly, succeed),
			once.Loop(ctx, nil, "job", hourly, succeed),
			once.Loop(ctx, l, "", hourly, succeed),
			once.Loop(ctx, l, "job", nil, succeed),
			once.Loop(ctx, l, "job", once.Every(60), succeed),
			once.Loop(ctx, l, "job", interval, succeed),
			once.Loop(ctx, l, "job", hourly, nil),
			once.Loop(ctx, l, "job", hourly, succeed, lock.TTL(30)),
		} {
			wantErr(t, err, lock.ErrInvalid)
		}
	})
}
