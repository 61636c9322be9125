package redis

import (
	"context"
	"errors"
	"fmt"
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

func tlsURL(r *testserver.Redis) string {
	c := r.Certs()
	return r.URL() + "?ca=" + c.CA + "&cert=" + c.Cert + "&key=" + c.Key
}

func TestOpen_ServerIsAtMaxClients_ErrorNamesTheLimit(t *testing.T) {
	t.Parallel()
	for _, secure := range []bool{false, true} {
		r := testserver.NeedRedis(t, testserver.RedisOptions{Own: true, TLS: secure})
		url := r.URL()
		if secure {
			url = tlsURL(r)
		}
		must(t, openStore(t, url).conn.Redis.ConfigSet(t.Context(), "maxclients", "1").Err())
		_, err := lock.Open(expect.Context(t), url)
		if text := fmt.Sprint(err); !errors.Is(err, lock.ErrUnavailable) || !strings.Contains(text, "maxclients") || strings.Contains(text, "port") {
			t.Errorf("with TLS %v: %v", secure, err)
		}
	}
}

func TestDo_TLSAndATwentiethOfACore_LocksAreKeptAndGranted_Long(t *testing.T) {
	r := testserver.NeedRedis(t, testserver.RedisOptions{Own: true, TLS: true})
	var lockers []lock.Locker
	var held []*lock.Handle
	for i := range 20 {
		l := openLocker(t, tlsURL(r))
		h, err := l.Acquire(expect.Context(t), fmt.Sprint("held", i), lock.TTL(30*time.Second))
		must(t, err)
		lockers = append(lockers, l)
		held = append(held, h)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 45*time.Second)
	defer cancel()
	lastThird := time.Now().Add(30 * time.Second)
	var lateGrants atomic.Int64
	var callers sync.WaitGroup
	for i := range 16 * len(lockers) {
		callers.Go(func() {
			for n := 0; ctx.Err() == nil; n++ {
				ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
				err := lock.Do(ctx, lockers[i%len(lockers)], fmt.Sprint(i, "-", n), func(context.Context, *lock.Handle) error { return nil })
				cancel()
				if err == nil && time.Now().After(lastThird) {
					lateGrants.Add(1)
				}
			}
		})
	}
	for ctx.Err() == nil {
		must(t, r.Pause())
		time.Sleep(95 * time.Millisecond)
		must(t, r.Resume())
		time.Sleep(5 * time.Millisecond)
	}
	callers.Wait()
	for _, h := range held {
		must(t, h.Err())
	}
	if n := lateGrants.Load(); n < 100 {
		t.Errorf("%d grants in the last 15 s", n)
	}
}

// With TLS a probe comes before each login, and must not keep the Locker from reconnecting.
func TestTryAcquire_TLSAndConnectionsDieInAnOutage_Reconnects(t *testing.T) {
	t.Parallel()
	r := testserver.NeedRedis(t, testserver.RedisOptions{Own: true, TLS: true})
	p := proxied(t, &server{r, t})
	l := openLocker(t, strings.Replace(tlsURL(r), r.Addr(), p.Addr(), 1))
	p.SetMode(faultproxy.Dead)
	defer time.AfterFunc(time.Second, func() { p.SetMode(faultproxy.Pass) }).Stop()
	began := time.Now()
	h, err := l.Acquire(expect.Context(t), "n")
	must(t, err)
	t.Logf("a grant %v after the outage", time.Since(began)-time.Second)
	must(t, h.Release(t.Context()))
}
