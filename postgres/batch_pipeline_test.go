package postgres

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/postgres/internal/pgerr"
	"github.com/interlock-go/lock/postgres/internal/pgsession"
)

// longClaim returns a claim whose session outlasts a stall of the test.
func longClaim(st *store, name string) *expect.Claim {
	c := expect.NewClaim(st, name)
	c.TTL = time.Minute
	return c
}

// tolerateSilence keeps the session from counting as silent, however slow the test is.
func (s *session) tolerateSilence() {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	*(*int)(reflect.ValueOf(s.Session).Elem().FieldByName("slowTicks").Addr().UnsafePointer()) = 1000
}

// awaitInFlight waits until the statements of n claims are unanswered.
func (s *session) awaitInFlight(t *testing.T, n int) {
	t.Helper()
	within(t, 15*time.Second, fmt.Sprintf("%d calls are sent", n), func() bool {
		s.Mu.Lock()
		defer s.Mu.Unlock()
		sent := 0
		for _, cs := range s.locks {
			for ; cs != nil; cs = cs.nextReader {
				if cs.phase.inFlight() {
					sent++
				}
			}
		}
		return sent >= n
	})
}

// pipelined is a session whose Takes have reached the server, while the proxy holds their answers.
type pipelined struct {
	admin   *pgxpool.Pool
	proxy   *faultproxy.Proxy
	st      *store
	s       *session
	claims  []*expect.Claim
	cancels []context.CancelFunc
	results []chan error
}

// pipelineTakes sends a Take for each name, in a call of its own. The name "rival" is held by
// another session, "reader" is shared, and a Take of "failing" fails after it has got the lock.
func pipelineTakes(t *testing.T, names ...string) *pipelined {
	t.Helper()
	server := databaseFor(t)
	proxy, url := via(t, server)
	p := &pipelined{admin: poolOf(t, server.URL()), proxy: proxy, st: storeOn(t, url, Options{})}
	kept := longClaim(p.st, "kept")
	for _, c := range []*expect.Claim{kept, readerClaim(p.st, "prepared"), longClaim(storeOn(t, server.URL(), Options{}), "rival")} {
		must(t, c.Take(t.Context()))
		t.Cleanup(func() {
			proxy.SetMode(faultproxy.Pass)
			ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
			defer cancel()
			_ = c.Free(ctx)
		})
	}
	p.s = kept.Data.(*claimState).s
	must(t, p.s.Ping(t.Context())) // no call is sent behind a statement that is not prepared
	_, err := p.s.value(t.Context(), pgsession.Guarded("il_fence", "SELECT 1 / (NOT pg_try_advisory_lock($2::bigint))::int, $3::bigint"), "1", "1")
	if !pgerr.HasCode(err, "22012") {
		t.Fatalf("the failing statement: %v", err)
	}
	p.s.tolerateSilence()
	proxy.SetMode(faultproxy.HoldReplies)
	p.s.Mu.Lock()
	p.s.quota = len(names)
	p.s.Mu.Unlock()
	for _, name := range names {
		c, result := longClaim(p.st, name), make(chan error, 1)
		c.Fenced = name == "failing"
		if name == "reader" {
			c.Others = driver.Any
		}
		ctx, cancel := context.WithCancel(t.Context())
		p.claims, p.cancels, p.results = append(p.claims, c), append(p.cancels, cancel), append(p.results, result)
		go func() { result <- c.Take(ctx) }()
		p.s.awaitInFlight(t, len(p.claims))
		waitsFor(t, p.admin, name, 1)
	}
	return p
}

func TestPipeline_EachCallGetsItsAnswer(t *testing.T) {
	t.Parallel()
	p := pipelineTakes(t, "a", "rival", "b")
	p.proxy.SetMode(faultproxy.Pass)
	for i, want := range []error{nil, expect.ErrHeld, nil} {
		if err := receive(t, p.results[i]); !errors.Is(err, want) {
			t.Errorf("%s: %v, want %v", p.claims[i].Name, err, want)
		}
	}
	expect.Free(t, p.claims[0])
	expect.Free(t, p.claims[2])
}

func TestPipeline_CallFails(t *testing.T) {
	t.Parallel()
	p := pipelineTakes(t, "a", "failing", "b")
	p.proxy.SetMode(faultproxy.Pass)
	if err := receive(t, p.results[1]); !pgerr.HasCode(err, "22012") {
		t.Errorf("the failing call: %v", err)
	}
	waitsFor(t, p.admin, "failing", 0)
	for _, i := range []int{0, 2} {
		must(t, receive(t, p.results[i]))
		expect.Free(t, p.claims[i])
	}
}

// A failed Take is undone after the calls behind it. Its caller need not wait for them.
func TestPipeline_CallerLeavesDuringUndo(t *testing.T) {
	t.Parallel()
	p := pipelineTakes(t, "failing")
	stalled, resume := make(chan error, 1), make(chan struct{})
	unblock := sync.OnceFunc(func() { close(resume) })
	defer unblock()
	go func() {
		_ = p.s.Submit(t.Context(), 0, func() func(*pgsession.Reply) {
			stalled <- nil
			p.s.Write(pgsession.SetTimeout, p.s.TimeoutSetting(), p.s.TTL)
			return func(*pgsession.Reply) { stalled <- nil; <-resume }
		})
	}()
	must(t, receive(t, stalled))
	p.proxy.SetMode(faultproxy.Pass)
	must(t, receive(t, stalled))
	p.cancels[0]()
	if err := receive(t, p.results[0]); !errors.Is(err, driver.ErrUnavailable) || p.claims[0].State != driver.Unknown {
		t.Errorf("a cancelled Take: %v, state %d", err, p.claims[0].State)
	}
	unblock()
	waitsFor(t, p.admin, "failing", 0)
	within(t, 15*time.Second, "the claim is gone", func() bool { return p.claims[0].Free(t.Context()) == nil })
}

func TestPipeline_CallersLeave(t *testing.T) {
	t.Parallel()
	p := pipelineTakes(t, "first", "second", "stays")
	for i := range 2 {
		p.cancels[i]()
		if err := receive(t, p.results[i]); !errors.Is(err, pgsession.ErrUnanswered) {
			t.Errorf("a cancelled Take: %v", err)
		}
		_ = p.claims[i].Free(t.Context())
	}
	p.proxy.SetMode(faultproxy.Pass)
	must(t, receive(t, p.results[2]))
	waitsFor(t, p.admin, "first", 0)
	waitsFor(t, p.admin, "second", 0)
	expect.Free(t, p.claims[2])
}

// Only the first answer tells that the lock is free again, so the second Take must wait for it.
func TestPipeline_NameIsInFlight(t *testing.T) {
	t.Parallel()
	p := pipelineTakes(t, "n")
	p.cancels[0]()
	_ = receive(t, p.results[0])
	_ = p.claims[0].Free(t.Context())
	c, result := longClaim(p.st, "n"), make(chan error, 1)
	p.s.Mu.Lock()
	p.s.quota++
	p.s.Mu.Unlock()
	go func() { result <- c.Take(t.Context()) }()
	within(t, 20*time.Second, "the Take waits or ends", func() bool { return p.s.countBlocked()+len(result) > 0 })
	p.proxy.SetMode(faultproxy.Pass)
	must(t, receive(t, result))
	expect.Free(t, c)
}

func TestPipeline_SessionEnds(t *testing.T) {
	t.Parallel()
	p := pipelineTakes(t, "a", "b", "c")
	p.proxy.Cut()
	p.proxy.SetMode(faultproxy.Pass)
	for i, c := range p.claims {
		err := receive(t, p.results[i]) // a try is repeated if the session's locks are freed in time
		if cs, _ := c.Data.(*claimState); err == nil && cs.s == p.s {
			t.Errorf("%s was granted on the session that has ended", c.Name)
		} else if err != nil && !errors.Is(err, driver.ErrUnavailable) {
			t.Errorf("%s: %v, want %v", c.Name, err, driver.ErrUnavailable)
		}
		within(t, 15*time.Second, "the claim is gone", func() bool { return c.Free(t.Context()) == nil })
		waitsFor(t, p.admin, c.Name, 0)
	}
}

// Readers and writers of a few names overlap on two sessions, and many give up before their answer.
func TestPipeline_SameNames(t *testing.T) {
	t.Parallel()
	server := databaseFor(t)
	stores := [...]*store{storeOn(t, server.URL(), Options{}), storeOn(t, server.URL(), Options{})}
	const writer = 1000
	var holders [6]atomic.Int64
	var grants atomic.Int64
	var wg sync.WaitGroup
	for g := range 16 {
		wg.Go(func() {
			for range 60 {
				n, weight := rand.N(len(holders)), int64(writer)
				c := longClaim(stores[g%2], fmt.Sprint(n))
				if c.Queue = true; rand.N(2) == 0 {
					c.Others, weight = driver.Any, 1
				}
				ctx, cancel := context.WithTimeout(t.Context(), []time.Duration{rand.N(time.Millisecond), time.Minute}[rand.N(2)])
				if c.Take(ctx) == nil {
					grants.Add(1)
					if sum := holders[n].Add(weight); sum > writer {
						t.Errorf("a writer of %q is not alone", c.Name)
					}
					_ = c.Renew(ctx)
					holders[n].Add(-weight)
				}
				cancel()
				for end := time.Now().Add(20 * time.Second); c.Free(t.Context()) != nil && time.Now().Before(end); {
					time.Sleep(time.Millisecond)
				}
			}
		})
	}
	wg.Wait()
	if grants.Load() == 0 {
		t.Error("no lock was granted")
	}
	admin := poolOf(t, server.URL())
	for n := range holders {
		waitsFor(t, admin, fmt.Sprint(n), 0)
	}
}
