package redis

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// Trust counts from when the request was written, not from before a connection
// was made for it, which takes several round trips.
func TestGrantSaysWhenItWasSent(t *testing.T) {
	s := startServer(t)
	p := proxied(t, s)
	st := openStore(t, "redis://"+p.Addr())
	knowScripts(t, st)
	const way = 150 * time.Millisecond
	p.SetMode(faultproxy.Delay(way))
	var c claim
	var took time.Duration
	within(t, 10*time.Second, "the lock", func() bool {
		must(t, s.admin().ClientKillByFilter(t.Context(), "type", "normal", "skipme", "yes").Err())
		time.Sleep(2 * way) // the client has heard of it then
		c = st.claim("n")
		began := time.Now()
		err := c.Take(t.Context())
		took = time.Since(began)
		return err == nil
	})
	if took < 4*way {
		t.Fatalf("the call took %v: it made no connection, and this proves nothing", took)
	}
	if since := driver.Now().Sub(c.From); c.From.IsZero() || since > took-way {
		t.Errorf("a grant after %v says that its request was sent %v ago: %v of that are the connection's", took, since, took-2*way)
	}
}

func TestTrust_LateReplies_CountsFromSending(t *testing.T) {
	t.Parallel()
	p := proxied(t, startServer(t))
	st := openStore(t, "redis://"+p.Addr())
	delay := func(d time.Duration) { p.SetMode(faultproxy.Delay(d)) }
	for _, others := range []int{0, driver.Any} { // shared locks have scripts of their own
		c := expect.NewClaim(st, "n")
		c.Others = others
		expect.TrustCountsFromSending(t, c, delay)
	}
}

// Locks are kept where the server is so far away that a renewal has time for one
// round trip, also if the server has forgotten the scripts.
func TestFarServer_Long(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	p := proxied(t, s)
	var lockers []lock.Locker
	for range 7 {
		lockers = append(lockers, openLocker(t, "redis://"+p.Addr(), lock.TTL(6*time.Second)))
	}
	p.SetMode(faultproxy.Delay(600 * time.Millisecond)) // each way
	var holders sync.WaitGroup
	for i, l := range lockers {
		holders.Go(func() {
			h, err := l.Acquire(expect.Context(t), fmt.Sprint("n", i))
			if err != nil {
				t.Error(err)
				return
			}
			if err := s.admin().ScriptFlush(t.Context()).Err(); err != nil {
				t.Error(err)
			}
			select {
			case <-h.Context().Done():
				t.Errorf("lock %d: %v", i, h.Err())
			case <-time.After(12 * time.Second): // two TTLs
			}
			if err := h.Release(t.Context()); err != nil {
				t.Errorf("release %d: %v", i, err)
			}
		})
	}
	holders.Wait()
}

func TestRelease_AfterScriptFlushTakesOneRequest(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	l := openLocker(t, s.url(""))
	for _, kind := range []lock.Option{lock.Slots(1), lock.Shared()} {
		h, err := l.Acquire(expect.Context(t), "n", kind, lock.MaxWait(10*time.Second))
		must(t, err)
		must(t, h.Extend(t.Context(), time.Minute))
		must(t, s.admin().ScriptFlush(t.Context()).Err())
		must(t, s.admin().ConfigResetStat(t.Context()).Err())
		must(t, h.Release(t.Context()))
		stats, err := s.admin().Info(t.Context(), "commandstats").Result()
		must(t, err)
		if strings.Contains(stats, "cmdstat_evalsha:") || !strings.Contains(stats, "cmdstat_eval:") {
			t.Errorf("want the script's source without a try of its digest:\n%s", stats)
		}
	}
}

// A wait that ends while the waiter looks again ends with what the server said
// last: another holds the lock.
func TestWaitEndsDuringALook(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	p := proxied(t, s)
	holder, waiter := openLocker(t, s.url("")), openLocker(t, "redis://"+p.Addr())
	p.SetMode(faultproxy.Delay(150 * time.Millisecond)) // each way
	var waits sync.WaitGroup
	for i := range 15 {
		name := fmt.Sprint("n", i)
		_, err := holder.Acquire(expect.Context(t), name)
		must(t, err)
		waits.Go(func() {
			ctx, cancel := context.WithTimeout(t.Context(), 4000*time.Millisecond+time.Duration(i)*70*time.Millisecond)
			defer cancel()
			_, err := waiter.Acquire(ctx, name)
			if !errors.Is(err, lock.ErrHeld) || errors.Is(err, lock.ErrUnavailable) {
				t.Errorf("%s: %v", name, err)
			}
		})
	}
	waits.Wait()
}
