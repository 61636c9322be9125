package postgres

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// sell runs replicas with eight workers and a pool of three connections each. A sale is one query
// under one of eight locks. It returns the sales of each replica.
func sell(t *testing.T, url string, replicas int, d time.Duration) (sales []int, total int) {
	t.Helper()
	const names = 8
	var wg sync.WaitGroup
	var mu sync.Mutex
	var inside [names]atomic.Bool
	sales = make([]int, replicas)
	start := make(chan struct{})
	var over atomic.Bool
	for r := range replicas {
		l, pool := openURL(t, url), poolOf(t, url+"&pool_max_conns=3")
		defer pool.Close()
		defer l.Close()
		for range names {
			wg.Go(func() {
				for <-start; !over.Load(); {
					n := rand.N(names)
					ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
					err := lock.Do(ctx, l, fmt.Sprint(n), func(ctx context.Context, _ *lock.Handle) error {
						if inside[n].Swap(true) {
							return errors.New("two have the lock")
						}
						defer inside[n].Store(false)
						_, err := pool.Exec(ctx, "SELECT pg_sleep(0.05)")
						return err
					})
					cancel()
					mu.Lock()
					if err != nil {
						t.Errorf("a sale failed: %v", err)
					} else if !over.Load() {
						sales[r]++
						total++
					}
					mu.Unlock()
				}
			})
		}
	}
	close(start)
	time.Sleep(d)
	over.Store(true)
	wg.Wait()
	return sales, total
}

// PgBouncer's default pool has 20 connections, of which the sales and the holders' sessions need 16.
func TestWait_LeavesAPoolerToTheHolders_Long(t *testing.T) {
	s := own(t)
	sales, total := sell(t, testserver.NeedPgBouncer(t, s, "session").URL(), 4, 20*time.Second)
	var used int // PgBouncer keeps each connection that it has needed
	const others = "SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()"
	must(t, poolOf(t, s.URL()).QueryRow(t.Context(), others).Scan(&used))
	t.Logf("sales in 20 s: %v = %d, on %d connections", sales, total, used)
	if slices.Min(sales) <= total/8 {
		t.Error("a replica has at most half its share")
	}
	if used >= 20 {
		t.Error("the waiters exhausted the pool")
	}
}

func TestWait_LeavesAServerToTheHolders(t *testing.T) {
	s := own(t, "max_connections=100")
	execAll(t, poolOf(t, s.URL()), "CREATE ROLE app LOGIN")
	sales, total := sell(t, strings.Replace(s.URL(), "postgres@", "app@", 1), 12, 4*time.Second)
	t.Logf("sales in 4 s: %v = %d", sales, total)
	if n := countInLog(t, s, "connection slots") + countInLog(t, s, "too many"); n > 0 || slices.Min(sales) == 0 {
		t.Errorf("%d connections were refused, or a replica sold nothing", n)
	}
}

// busyPoller returns a Locker whose only session has a lock, so that its waiters poll.
func busyPoller(t *testing.T, url string) lock.Locker {
	t.Helper()
	l := openURL(t, url+"&lock_max_waiters=0")
	_, err := l.TryAcquire(t.Context(), fmt.Sprint("own ", rand.Int64()))
	must(t, err)
	return l
}

func TestWait_PollersGetTurns(t *testing.T) {
	t.Parallel()
	for _, pollers := range []int{1, 4} {
		t.Run(fmt.Sprintf("%d of 4 poll", pollers), func(t *testing.T) {
			url := databaseFor(t).URL()
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			var wg sync.WaitGroup
			var mu sync.Mutex
			turns := make([]int, 4)
			for i := range turns {
				l := openURL(t, url)
				if i < pollers {
					l = busyPoller(t, url)
				}
				wg.Go(func() {
					for ctx.Err() == nil {
						_ = lock.Do(ctx, l, "n", func(context.Context, *lock.Handle) error {
							time.Sleep(50 * time.Millisecond)
							mu.Lock()
							defer mu.Unlock()
							if turns[i]++; slices.Min(turns) >= 4 || slices.Max(turns) >= 80 {
								cancel()
							}
							return nil
						})
					}
				})
			}
			wg.Wait()
			if t.Logf("turns: %v", turns); slices.Min(turns) < 4 {
				t.Error("a Locker got too few turns")
			}
		})
	}
}

func TestWait_PollingWriterKeepsReadersOut(t *testing.T) {
	t.Parallel()
	url := databaseFor(t).URL()
	l, other := busyPoller(t, url), openURL(t, url)
	h, err := other.Acquire(expect.Context(t), "n", lock.Shared())
	must(t, err)
	writer := acquireInBackground(t, l, "n")
	waitsFor(t, poolOf(t, url), "n", 2)
	for _, reader := range []lock.Locker{l, other} {
		if _, err := reader.TryAcquire(t.Context(), "n", lock.Shared()); !errors.Is(err, lock.ErrHeld) {
			t.Fatalf("a reader after a writer: %v", err)
		}
	}
	must(t, h.Release(t.Context()))
	must(t, next(t, "the writer", writer).Release(t.Context()))
	waitsFor(t, poolOf(t, url), "n", 0)
}

func TestWait_StoppedPollerIsPassed(t *testing.T) {
	t.Parallel()
	s := databaseFor(t)
	p, url := via(t, s)
	admin := poolOf(t, s.URL())
	h, err := openURL(t, s.URL()).Acquire(expect.Context(t), "n")
	must(t, err)
	stopped := busyPoller(t, url+"&ttl=10m")
	go func() { _, _ = stopped.Acquire(expect.Context(t), "n") }()
	waitsFor(t, admin, "n", 2)
	// A try in flight could run after the release, and make the poller the holder. The poller sends
	// one request at a time, so none is in flight once the proxy holds the next.
	sent := p.Requests()
	p.HoldRequestsAfter(0)
	within(t, 15*time.Second, "the poller's next request", func() bool { return p.Requests() > sent })
	p.SetMode(faultproxy.Blackhole)
	defer p.Close()
	must(t, h.Release(t.Context()))
	for _, l := range []lock.Locker{openURL(t, s.URL()), busyPoller(t, s.URL())} {
		must(t, next(t, "a waiter behind a stopped one", acquireInBackground(t, l, "n")).Release(t.Context()))
	}
}
