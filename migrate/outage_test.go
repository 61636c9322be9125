package migrate_test

import (
	"context"
	"errors"
	"maps"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// outages fail the server until end is called, which waits for the clients to recover.
var outages = map[string]func(*server) (end func()){
	"dead": func(s *server) func() {
		s.down.Store(true)
		return func() {
			s.down.Store(false)
			time.Sleep(time.Minute)
		}
	},
	"silent": func(s *server) func() {
		s.delay.Store(int64(time.Hour))
		return func() {
			s.delay.Store(0)
			time.Sleep(time.Minute)
		}
	},
}

// customers counts the results of calls that overlap, and that each wait briefly.
type customers struct{ granted, held, unavailable atomic.Int32 }

// order lets each Locker begin five calls a second, for d.
func (c *customers) order(ctx context.Context, calls *sync.WaitGroup, d time.Duration, lockers ...lock.Locker) {
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(200 * time.Millisecond) {
		for _, l := range lockers {
			calls.Go(func() {
				err := lock.Do(ctx, l, "n", func(context.Context, *lock.Handle) error {
					c.granted.Add(1)
					time.Sleep(10 * time.Millisecond)
					return nil
				}, lock.MaxWait(2*time.Second))
				if errors.Is(err, lock.ErrHeld) {
					c.held.Add(1)
				} else if errors.Is(err, lock.ErrUnavailable) {
					c.unavailable.Add(1)
				}
			})
		}
	}
}

func TestAcquire_OneStoreFails_ReportsItAndLeavesTheOtherFree(t *testing.T) {
	for name, fail := range outages {
		t.Run(name, func(t *testing.T) {
			inEachOrder(t, func(t *testing.T, old, _ *server) {
				pairs := []lock.Locker{openURLs(t, newURL, oldURL), openURLs(t, newURL, oldURL), openURLs(t, newURL, oldURL)}
				single := openURLs(t, newURL, "")
				var calls sync.WaitGroup
				var early, late, others, after customers
				rival := take(t, single, "n")
				early.order(t.Context(), &calls, time.Second, pairs...) // they are waiting when it fails
				end := fail(old)
				expect.OK(t, rival.Release(t.Context()))
				calls.Go(func() { others.order(t.Context(), &calls, 30*time.Second, single) })
				early.order(t.Context(), &calls, 10*time.Second, pairs...)
				late.order(t.Context(), &calls, 20*time.Second, pairs...)
				calls.Wait()
				if n := others.granted.Load(); n != 150 {
					t.Errorf("the instance with one store got %d of 150 locks", n)
				}
				if n := late.unavailable.Load(); n != 300 || early.granted.Load()+late.granted.Load() > 0 {
					t.Errorf("%d of 300 calls reported the outage; %d and %d were granted", n, early.granted.Load(), late.granted.Load())
				}
				end()
				after.order(t.Context(), &calls, time.Second, pairs...)
				calls.Wait()
				if n := after.granted.Load(); n != 15 {
					t.Errorf("%d of 15 calls were granted after the outage", n)
				}
			})
		})
	}
}

func TestAcquire_QueuedWaitersMeetAFailure_ReportItAndDelayOthersBriefly(t *testing.T) {
	failures := maps.Clone(outages)
	failures["no records"] = func(s *server) func() {
		s.recordErr = lock.ErrUnavailable
		return func() {}
	}
	for name, fail := range failures {
		t.Run(name, func(t *testing.T) {
			inEachOrder(t, func(t *testing.T, old, _ *server) {
				var log logBuffer
				var calls sync.WaitGroup
				old.delay.Store(int64(time.Millisecond))
				single := openURLs(t, basedURL, "")
				rival := take(t, single, "n")
				for range 3 {
					l := openURLs(t, basedURL, oldURL, log.option())
					calls.Go(func() {
						if _, err := l.Acquire(t.Context(), "n", lock.MaxWait(20*time.Second)); err == nil {
							t.Error("granted")
						}
					})
				}
				time.Sleep(100 * time.Millisecond)
				defer fail(old)()
				expect.OK(t, rival.Release(t.Context()))
				if err := lock.Do(t.Context(), single, "n", confirm, lock.MaxWait(6*time.Second)); err != nil {
					t.Errorf("the instance with one store: %v", err)
				}
				calls.Wait()
				if strings.Count(log.settled(), "store unavailable, retrying") < 3 {
					t.Error("not every waiter has logged the outage")
				}
			})
		})
	}
}

func TestAcquire_StoreFailsDuringTheWaitForIt_FreesTheOtherSoon(t *testing.T) {
	for name, fail := range outages {
		t.Run(name, func(t *testing.T) {
			inEachOrder(t, func(t *testing.T, old, next *server) {
				take(t, openURLs(t, oldURL, ""), "n")
				l, ended := openURLs(t, newURL, oldURL), make(chan error, 1)
				go func() {
					_, err := l.Acquire(t.Context(), "n", lock.MaxWait(20*time.Second))
					ended <- err
				}()
				time.Sleep(100 * time.Millisecond)
				defer fail(old)()
				time.Sleep(5 * time.Second)
				for range 100 {
					if next.isHeld(t, "n") {
						t.Fatal("the waiter keeps the lock on the healthy store")
					}
					time.Sleep(100 * time.Millisecond)
				}
				wantError(t, <-ended, lock.ErrUnavailable, "")
			})
		})
	}
}

func TestAcquire_SlowStores_EverybodyGetsBothLocks(t *testing.T) {
	for name, delays := range map[string][2]time.Duration{"one": {1200 * time.Millisecond, 0}, "both": {1200 * time.Millisecond, 1200 * time.Millisecond}} {
		t.Run(name, func(t *testing.T) {
			inEachOrder(t, func(t *testing.T, old, next *server) {
				pairs := []lock.Locker{openURLs(t, newURL, oldURL), openURLs(t, oldURL, newURL), openURLs(t, newURL, oldURL)}
				old.delay.Store(int64(delays[0]))
				next.delay.Store(int64(delays[1]))
				var calls sync.WaitGroup
				for _, l := range pairs {
					calls.Go(func() {
						for range 5 {
							if err := lock.Do(t.Context(), l, "n", confirm, lock.MaxWait(2*time.Minute)); err != nil {
								t.Error(err)
							}
						}
					})
				}
				calls.Wait()
			})
		})
	}
}

func confirm(ctx context.Context, h *lock.Handle) error { return h.Confirm(ctx) }

func TestTryAcquire_HeldOnOneStore_AsksItTwiceAtMost(t *testing.T) {
	inEachOrder(t, func(t *testing.T, old, next *server) {
		take(t, openURLs(t, oldURL, ""), "n", lock.Owner("rival"))
		l := openURLs(t, oldURL, newURL)
		before := old.takes.Load() + next.takes.Load()
		_, err := l.TryAcquire(t.Context(), "n")
		wantError(t, err, lock.ErrHeld, "rival")
		if n := old.takes.Load() + next.takes.Load() - before; n > 3 {
			t.Errorf("%d requests", n)
		}
	})
}
