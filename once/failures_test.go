package once_test

import (
	"context"
	"fmt"
	"log/slog"
	"runtime"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/base/backoff"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
	"github.com/interlock-go/lock/locktest"
	"github.com/interlock-go/lock/once"
)

var (
	daily = once.Every(day)
	quiet = lock.Logger(slog.New(slog.DiscardHandler))
)

// fleet is a number of hosts with a daily job. A supervisor restarts each host's process at once.
type fleet struct {
	store *locktest.Locker

	mu     sync.Mutex
	starts []time.Time
}

// process is one life of a host.
type process struct {
	lock.Locker

	host int
	stop context.CancelFunc // as in a deploy
	kill func()             // does not return
}

// A fleetJob makes attempt n, from 1. A fleetMain is what a process does with its job.
type (
	fleetJob  func(ctx context.Context, p process, n int) error
	fleetMain func(context.Context, lock.Locker, func(context.Context, once.Run) error)
)

func looping(ctx context.Context, l lock.Locker, fn func(context.Context, once.Run) error) {
	once.Loop(ctx, l, "job", daily, fn)
}

func startFleet(t *testing.T, hosts int, main fleetMain, job fleetJob) *fleet {
	f := &fleet{store: locktest.New(t)}
	var all sync.WaitGroup
	t.Cleanup(all.Wait)
	for host := range hosts {
		all.Go(func() {
			for t.Context().Err() == nil {
				ended := make(chan struct{})
				all.Go(func() { f.live(t.Context(), host, main, job, sync.OnceFunc(func() { close(ended) })) })
				<-ended
				backoff.Sleep(t.Context(), 100*time.Millisecond)
			}
		})
	}
	return f
}

func (f *fleet) live(ctx context.Context, host int, main fleetMain, job fleetJob, ended func()) {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	p := process{Locker: f.store.Another(quiet), host: host, stop: stop}
	defer p.Close()
	defer ended()
	p.kill = func() {
		f.store.CutOff(p.Locker)
		ended()
		runtime.Goexit()
	}
	main(ctx, p.Locker, func(ctx context.Context, _ once.Run) error {
		f.mu.Lock()
		f.starts = append(f.starts, time.Now())
		n := len(f.starts)
		f.mu.Unlock()
		return job(ctx, p, n)
	})
}

func (f *fleet) attempts() []time.Time {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.starts)
}

// mostInADay returns the greatest number of starts in any 24 hours.
func mostInADay(starts []time.Time) (most int) {
	for i, from := range starts {
		end, _ := slices.BinarySearchFunc(starts, from.Add(day), time.Time.Compare)
		most = max(most, end-i)
	}
	return most
}

var failingJobs = map[string]fleetJob{
	"fails":                     func(context.Context, process, int) error { return errJob },
	"panics":                    func(context.Context, process, int) error { panic(errJob) },
	"kills its process":         func(_ context.Context, p process, _ int) error { p.kill(); return nil },
	"fails and ends its server": func(_ context.Context, p process, _ int) error { p.stop(); return errJob },
	"is killed after a while": func(ctx context.Context, p process, _ int) error {
		backoff.Sleep(ctx, time.Minute)
		p.kill()
		return nil
	},
}

func TestLoop_DailyJobNeverSucceeds_AtMost40AttemptsInAnyDay(t *testing.T) {
	expect.Slow(t)
	playFailingDay(t, 1)
	playFailingDay(t, 3)
}

func TestLoop_DailyJobNeverSucceedsOn30Hosts_AtMost40AttemptsInAnyDay_Long(t *testing.T) {
	playFailingDay(t, 30)
}

// Virtual time begins at midnight UTC. The hosts start at noon, so that 24 hours include two periods.
func playFailingDay(t *testing.T, hosts int) {
	for name, job := range failingJobs {
		t.Run(fmt.Sprint(name, ", ", hosts), func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				midnight := time.Now().Add(day)
				time.Sleep(day / 2)
				f := startFleet(t, hosts, looping, job)
				time.Sleep(day + time.Hour)
				starts := f.attempts()
				next, _ := slices.BinarySearchFunc(starts, midnight, time.Time.Compare)
				most, retry, delay := mostInADay(starts), starts[1].Sub(starts[0]), starts[next].Sub(midnight)
				t.Logf("%d attempts in a day, the second after %v, the new period after %v", most, retry, delay)
				if most < 30 || most > 40 {
					t.Errorf("%d attempts in a day, want 30 to 40", most)
				}
				limit := map[string]time.Duration{"kills its process": 31 * time.Second, "is killed after a while": 91 * time.Second}[name]
				if retry > max(limit, 3*time.Second) || delay > limit {
					t.Errorf("the first retry came after %v, and the new period began %v late", retry, delay)
				}
			})
		})
	}
}

func TestDo_DailyJobInARestartLoop_AtMost40AttemptsInAnyDay(t *testing.T) {
	expect.Slow(t)
	calls := map[string]func(context.Context, lock.Locker, string, time.Time, func(context.Context, once.Run) error, ...lock.Option) error{
		"Do": once.Do, "TryDo": once.TryDo,
	}
	for callName, call := range calls {
		for _, name := range []string{"fails", "kills its process"} {
			for _, opts := range [][]lock.Option{nil, {daily}} {
				virtualtime.Test(t, func(t *testing.T) {
					time.Sleep(day / 2)
					f := startFleet(t, 2, func(ctx context.Context, l lock.Locker, fn func(context.Context, once.Run) error) {
						for backoff.Sleep(ctx, time.Minute) {
							call(ctx, l, "job", time.Now().Truncate(day), fn, opts...)
						}
					}, failingJobs[name])
					time.Sleep(day + time.Hour)
					most := mostInADay(f.attempts())
					t.Logf("%s of a job that %s, %d options: %d attempts in a day", callName, name, len(opts), most)
					if most < 30 || most > 40 {
						t.Error("want 30 to 40")
					}
				})
			}
		}
	}
}

func TestLoop_HostEndsDuringARun_AnotherStartsAtOnce(t *testing.T) {
	die := func(_ context.Context, p process) error { p.kill(); return nil }
	deploy := func(ctx context.Context, p process) error { p.stop(); <-ctx.Done(); return ctx.Err() }
	closeLocker := func(ctx context.Context, p process) error { go p.Close(); <-ctx.Done(); return ctx.Err() }
	for name, c := range map[string]struct {
		failures, ends int // the attempts that fail at once, and then those that end so
		after, within  time.Duration
		end            func(context.Context, process) error
	}{
		"deaths":                 {0, 4, 10 * time.Minute, 31 * time.Second, die}, // the TTL
		"death after failures":   {10, 1, time.Hour, 31 * time.Second, die},
		"rolling deploy":         {0, 30, 5 * time.Second, 0, deploy},
		"deploy after failures":  {10, 3, 5 * time.Second, 0, deploy},
		"closing after failures": {10, 3, 5 * time.Second, 0, closeLocker},
	} {
		t.Run(name, func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				f := startFleet(t, 3, looping, func(ctx context.Context, p process, n int) error {
					switch {
					case n <= c.failures:
						return errJob
					case n > c.failures+c.ends:
						return nil
					}
					time.Sleep(c.after)
					return c.end(ctx, p)
				})
				time.Sleep(day / 2)
				starts := f.attempts()
				if len(starts) != c.failures+c.ends+1 {
					t.Fatalf("%d attempts, want %d", len(starts), c.failures+c.ends+1)
				}
				var longest time.Duration
				for i := c.failures; i < c.failures+c.ends; i++ {
					longest = max(longest, starts[i+1].Sub(starts[i])-c.after)
				}
				t.Logf("the slowest takeover took %v", longest)
				if longest > c.within+10*time.Millisecond {
					t.Errorf("want at most %v", c.within)
				}
			})
		})
	}
}

func TestLoop_DeploysBetweenFailures_KeepThePauses(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		f := startFleet(t, 3, looping, func(ctx context.Context, p process, n int) error {
			if n%2 == 0 {
				p.stop()
				return ctx.Err()
			}
			return errJob
		})
		time.Sleep(day / 2)
		if failures := len(f.attempts()) / 2; failures > 20 {
			t.Errorf("%d failures in half a day", failures)
		}
	})
}

func TestLoop_OnlyOneHostIsBroken_AnotherMakesTheNextAttempt(t *testing.T) {
	for range 20 {
		virtualtime.Test(t, func(t *testing.T) {
			var broken int
			f := startFleet(t, 2, looping, func(_ context.Context, p process, n int) error {
				if n == 1 {
					broken = p.host
				}
				if p.host == broken {
					return errJob
				}
				return nil
			})
			time.Sleep(3 * time.Second)
			wantLast(t, f.store, time.Now().UTC().Truncate(day))
		})
	}
}

func TestLoop_JobPanics_LogsTheStackAndRetries(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		var log journal
		var counts map[string]int
		l := locktest.New(t, log.logger())
		startLoop(t, l, hourly, func(context.Context, once.Run) error {
			defer func() { counts = map[string]int{} }()
			increment(counts)
			return nil
		})
		time.Sleep(3 * time.Second)
		log.wantCount(t, `level=ERROR msg="once: the job failed"`, 1)
		log.wantCount(t, "panic: assignment to entry in nil map", 1)
		log.wantCount(t, "once_test.increment(", 1)
		wantLast(t, l, time.Now().UTC().Truncate(time.Hour))
	})
}

func increment(counts map[string]int) { counts["job"]++ }
