package redis

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// server is a Redis of one test.
type server struct {
	*testserver.Redis
	t testing.TB
}

func startServer(t testing.TB, args ...string) *server {
	t.Helper()
	return &server{testserver.NeedRedis(t, testserver.RedisOptions{Own: true, Args: args}), t}
}

// admin is a client that is not under test.
func (s *server) admin() *goredis.Client { return adminOf(s.t, s.Redis) }

func adminOf(t testing.TB, r *testserver.Redis) *goredis.Client {
	c := goredis.NewClient(&goredis.Options{Addr: r.Addr(), MaxRetries: -1, DialerRetries: 1})
	t.Cleanup(func() { c.Close() })
	return c
}

func (s *server) url(rest string) string { return s.URL() + rest }

var must, within = expect.OK, expect.Within

func openStore(t testing.TB, url string) *store {
	t.Helper()
	s, err := expect.Open(t.Context(), url)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	return s.(*store)
}

// claim is one on a store, with what a waiter does.
type claim struct {
	*expect.Claim
	s *store
}

func (st *store) claim(name string) claim {
	c := claim{expect.NewClaim(st, name), st}
	c.TTL, c.Owner = time.Minute, "owner of "+name
	return c
}

func (st *store) entry(c claim) *claimState { return c.Data.(*claimState) }

// lock returns a claim that has the lock.
func (st *store) lock(t testing.TB, name string) claim {
	t.Helper()
	c := st.claim(name)
	must(t, c.Take(t.Context()))
	return c
}

// enqueue returns a claim that is queued.
func (st *store) enqueue(t testing.TB, name string) claim {
	t.Helper()
	c := st.claim(name)
	c.queue(t)
	return c
}

func (c claim) queue(t testing.TB) {
	t.Helper()
	c.Queue = true
	within(t, 10*time.Second, "a place in the queue", func() bool {
		if err := c.Take(t.Context()); !errors.Is(err, expect.ErrHeld) {
			t.Fatalf("a waiter: state %d, %v", c.State, err)
		}
		if c.s.entry(c).poller != nil { // it has no subscription yet
			c.s.Wait(t.Context(), &c.Claim.Claim)
			return false
		}
		return c.State == driver.Queued
	})
	if c.Again <= 0 || c.Again > time.Second {
		t.Errorf("a waiter is to look again after %v", c.Again)
	}
}

// takeOver waits until it is told of the lock, and takes it. Nobody looks in between.
func (c claim) takeOver(t testing.TB) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	for c.State == driver.Queued {
		if c.s.Wait(ctx, &c.Claim.Claim); ctx.Err() != nil {
			t.Fatal("waited 10s to be told of the lock")
		}
		if c.State == driver.Granted {
			t.Fatal("a message granted the lock")
		}
		if err := c.Take(ctx); err != nil && !errors.Is(err, expect.ErrHeld) {
			t.Fatal(err)
		}
	}
}

// free frees the lock, or whatever there is.
func (c claim) free(t testing.TB) {
	t.Helper()
	if err := c.Free(t.Context()); err != nil && !errors.Is(err, driver.ErrTaken) {
		t.Fatal(err)
	}
}

// renewAll renews all claims in one call, and returns what came of it.
func renewAll(ctx context.Context, s *store, claims []claim) (answers []*driver.Claim) {
	for _, c := range claims {
		r := c.Claim.Claim
		r.Op, r.Answer = driver.Renew, driver.Answer{}
		answers = append(answers, &r)
	}
	s.Do(ctx, answers)
	return answers
}

func residue(t testing.TB, c *goredis.Client, pattern string) []string {
	t.Helper()
	keys, err := c.Keys(context.Background(), pattern).Result()
	if err != nil {
		t.Fatal(err)
	}
	return keys
}

func calls(t *testing.T, admin *goredis.Client, command string) string {
	t.Helper()
	info, err := admin.Info(t.Context(), "commandstats").Result()
	must(t, err)
	for line := range strings.Lines(info) {
		if rest, ok := strings.CutPrefix(line, "cmdstat_"+command+":calls="); ok {
			n, _, _ := strings.Cut(rest, ",")
			return n
		}
	}
	return "0"
}

// onClient makes a store on a client of the test's own.
func onClient(t testing.TB, client goredis.UniversalClient, o Options) *store {
	t.Helper()
	s, err := storeFromClient(t.Context(), client, o)
	must(t, err)
	t.Cleanup(func() { s.Close() })
	return s
}

func openLocker(t *testing.T, url string, opts ...lock.SetupOption) lock.Locker {
	t.Helper()
	l, err := lock.Open(t.Context(), url, opts...)
	must(t, err)
	t.Cleanup(func() { l.Close() })
	return l
}
