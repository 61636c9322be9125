package redis

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/internal/stores/redisconn"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// unanswered returns a claim whose Take was carried out, and had no answer. Before
// names what it had asked for until then.
func unanswered(t *testing.T, p *faultproxy.Proxy, c claim) {
	t.Helper()
	must(t, c.s.lock(t, "first").Free(t.Context())) // so that there is a connection
	p.SetMode(faultproxy.DropReplies)
	ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
	defer cancel()
	sent := time.Now()
	if err := c.Take(ctx); c.State != driver.Unknown || !errors.Is(err, driver.ErrUnavailable) {
		t.Fatalf("%+v, %v", c.Answer, err)
	}
	if took := time.Since(sent); took > 2*time.Second {
		t.Errorf("the deadline of 200ms was kept after %v", took)
	}
	p.SetMode(faultproxy.Pass)
}

// A copy of a request may be carried out after its clean-up, however late: it must
// keep nobody out.
func TestTakeWithoutAnswer(t *testing.T) {
	srv := startServer(t)
	p, admin := proxied(t, srv), srv.admin()
	s, other := openStore(t, "redis://"+p.Addr()), openStore(t, srv.url(""))
	for _, c := range []struct {
		what  string
		queue bool
	}{{"SET", false}, {"the script", true}} {
		t.Run(c.what, func(t *testing.T) {
			late := s.claim("n")
			if c.queue {
				first := other.lock(t, "n")
				late.queue(t)
				must(t, first.Free(t.Context()))
			}
			unanswered(t, p, late)
			within(t, 10*time.Second, "the request to reach the server", func() bool { return admin.PTTL(t.Context(), lockKey).Val() > late.TTL/2 })
			within(t, 5*time.Second, "the server's word", func() bool { return errors.Is(late.Free(t.Context()), expect.ErrHeld) })

			value := late.ID + " 0 " + late.Owner
			must(t, admin.Do(t.Context(), "set", "interlock:{n}", value, "px", 60_000, "nx").Err()) // the late copy of a SET
			if err := late.Take(t.Context()); late.State == driver.Granted || err == nil {          // and of the script
				t.Errorf("a late copy of the script took the lock")
			}
			for e, err := range other.List(t.Context(), "") {
				t.Errorf("the list has a lock that is free: %+v, %v", e, err)
			}
			holder := other.lock(t, "n")
			if err := late.Free(t.Context()); !errors.Is(err, expect.ErrHeld) {
				t.Errorf("the clean-up: %v", err)
			}
			must(t, holder.Renew(t.Context()))
			must(t, holder.Free(t.Context()))

			must(t, admin.Do(t.Context(), "set", "interlock:{n}", value, "px", 60_000, "nx").Err())
			if err := late.Free(t.Context()); !errors.Is(err, expect.ErrHeld) {
				t.Errorf("the clean-up: %v", err)
			}
			if left := residue(t, admin, "*"); len(left) != 1 || left[0] != "interlock:{n}:void" {
				t.Errorf("left at the server: %q", left)
			}
			if left := admin.PTTL(t.Context(), "interlock:{n}:void").Val(); left <= late.TTL+2*time.Minute || left > 10*time.Minute {
				t.Errorf("the mark stays for %v", left)
			}
			// Two minutes later.
			must(t, admin.ZIncrBy(t.Context(), "interlock:{n}:void", -120_001, late.ID).Err())
			if err := late.Free(t.Context()); errors.Is(err, expect.ErrHeld) {
				t.Error("the clean-up does not end")
			}
			if left := residue(t, admin, "*"); len(left) != 0 {
				t.Errorf("left in the end: %q", left)
			}
		})
	}
}

// One request without an answer costs few others.
func TestCleanUpIsCheap(t *testing.T) {
	asked, left := 1, maxRequestDelay
	for ; left > 0 && asked < 100; asked++ {
		left -= cleanupDelay(left)
	}
	if asked > 6 || left > 0 {
		t.Errorf("%d requests to clean up after one without an answer, want 6 at the most", asked)
	}
}

// Whoever was to clean up may be gone: what he left is forgotten with the next clean-up of
// the name, so that a busy one does not collect it.
func TestMarksOfTheDeadAreForgotten(t *testing.T) {
	srv := startServer(t)
	p, admin := proxied(t, srv), srv.admin()
	s := openStore(t, "redis://"+p.Addr())
	long := time.Now().Add(-time.Second).UnixMilli()
	for i := range 15 {
		must(t, admin.ZAdd(t.Context(), "interlock:{n}:void", goredis.Z{Member: strconv.Itoa(i), Score: float64(long)}).Err())
	}
	for range 2 {
		c := s.claim("n")
		unanswered(t, p, c)
		within(t, 5*time.Second, "the server's word", func() bool { return errors.Is(c.Free(t.Context()), expect.ErrHeld) })
	}
	if n := admin.ZCard(t.Context(), "interlock:{n}:void").Val(); n != 2 {
		t.Errorf("%d marks, want those of the 2 that were just given up", n)
	}
}

// A server that was stopped for longer than the TTL carries out what was asked of
// it before. Nobody waits for that lock any more.
func TestStoppedServerLocksForNobody(t *testing.T) {
	t.Parallel()
	srv := startServer(t)
	l := openLocker(t, srv.url(""), lock.TTL(20*time.Second))
	s := openStore(t, srv.url(""))
	must(t, func() error {
		h, err := l.Acquire(expect.Context(t), "first")
		return errors.Join(err, h.Release(t.Context()))
	}())
	must(t, s.lock(t, "first").Free(t.Context()))
	must(t, srv.Pause())
	ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
	defer cancel()
	if _, err := l.TryAcquire(ctx, "n"); !errors.Is(err, lock.ErrUnavailable) {
		t.Errorf("TryAcquire on a server that is stopped: %v", err)
	}
	// The same for a claim that can only just have lived: its clean-up must not end
	// before the server has spoken.
	c := s.claim("short")
	c.TTL = 100 * time.Millisecond
	ctx, cancel = context.WithTimeout(t.Context(), 200*time.Millisecond)
	defer cancel()
	if err := c.Take(ctx); c.State != driver.Unknown {
		t.Errorf("Take on a server that is stopped: %+v, %v", c.Answer, err)
	}
	for range 3 {
		time.Sleep(100 * time.Millisecond) // past the TTL: what is tested is that nothing comes of it
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		if err := c.Free(ctx); !errors.Is(err, driver.ErrUnavailable) {
			t.Errorf("the clean-up ended without the server's word: %v", err)
		}
		cancel()
	}
	must(t, srv.Resume())
	other := openLocker(t, srv.url(""))
	within(t, 8*time.Second, "the lock to be free", func() bool {
		h, err := other.TryAcquire(t.Context(), "n")
		return err == nil && h.Release(t.Context()) == nil
	})
}

func TestTokensEndBeforeTheyRepeat(t *testing.T) {
	srv := startServer(t)
	ctx, admin := t.Context(), srv.admin()
	s := openStore(t, srv.url("?fencing=counter"))
	for _, last := range []string{"9007199254740991", "4600000000000000000", "-5e300", "text"} {
		must(t, admin.Set(ctx, redisconn.DefaultPrefix+"token", last, 0).Err())
		c := s.claim("n")
		if err := c.Take(ctx); err == nil || errors.Is(err, driver.ErrUnavailable) || !strings.Contains(err.Error(), "token counter") {
			t.Errorf("counter %s: token %d, %v; want a lasting error that names the counter", last, c.Token, err)
		}
		if n := admin.Exists(ctx, "interlock:{n}").Val(); n != 0 {
			t.Errorf("counter %s: the lock was taken", last)
		}
	}
	must(t, admin.Set(ctx, redisconn.DefaultPrefix+"token", "9007199254740990", 0).Err())
	if c := s.lock(t, "n"); c.Token != 9007199254740991 {
		t.Errorf("the greatest token: %d", c.Token)
	}
}

// A waiter's first request had no answer; later ones said that another has the lock, and
// then the waiter gave up. The first may come still, and must keep nobody out.
func TestLateRequestOfAWaiterThatGaveUp(t *testing.T) {
	t.Parallel()
	srv := startServer(t)
	p := proxied(t, srv)
	must(t, srv.admin().Do(t.Context(), "acl", "setuser", "mute", "on", ">pw", "~*", "&*", "+@all", "-publish").Err()) // it polls
	holder, waiter := openLocker(t, srv.url("")), openLocker(t, "redis://mute:pw@"+p.Addr(), lock.TTL(time.Minute))
	h, err := waiter.Acquire(expect.Context(t), "first") // so that there is a connection
	must(t, err)
	must(t, h.Release(t.Context()))
	h, err = holder.Acquire(expect.Context(t), "n")
	must(t, err)
	p.SetMode(faultproxy.HoldRequests)
	ctx, cancel := context.WithTimeout(t.Context(), 6500*time.Millisecond)
	defer cancel()
	ended, before := make(chan error, 1), p.Requests()
	go func() { _, err := waiter.Acquire(ctx, "n"); ended <- err }()
	within(t, 10*time.Second, "the request to be in the proxy", func() bool { return p.Requests() > before })
	deliver := p.Overtake()
	defer deliver()
	if err := <-ended; !errors.Is(err, lock.ErrHeld) {
		t.Fatalf("%v: this proves nothing", err)
	}
	admin := srv.admin()
	within(t, 10*time.Second, "the clean-up", func() bool { return admin.Exists(t.Context(), lockKey+":void").Val() == 1 })
	must(t, h.Release(t.Context()))
	deliver()
	within(t, 5*time.Second, "the late request", func() bool { return srv.admin().Exists(t.Context(), "interlock:{n}").Val() == 1 })
	h, err = holder.TryAcquire(t.Context(), "n")
	must(t, err)
	must(t, h.Release(t.Context()))
}

// Held says that nothing of the claim can come any more.
func TestHeldAfterARequestWithoutAnswer(t *testing.T) {
	srv := startServer(t)
	p := proxied(t, srv)
	s := openStore(t, "redis://"+p.Addr())
	c := s.claim("n")
	unanswered(t, p, c)
	admin := srv.admin()
	within(t, 10*time.Second, "the request", func() bool { return admin.Del(t.Context(), lockKey).Val() == 1 }) // as if the request had not arrived yet
	openStore(t, srv.url("")).lock(t, "n")
	for _, c.Queue = range []bool{false, true} {
		if err := c.Take(t.Context()); !errors.Is(err, expect.ErrHeld) || c.State == driver.Held {
			t.Errorf("state %d, %v: nobody frees what comes late", c.State, err)
		}
	}
	s.Wait(t.Context(), &c.Claim.Claim) // it waits like any other
	c.queue(t)
	if err := c.Free(t.Context()); !errors.Is(err, expect.ErrHeld) {
		t.Errorf("the clean-up: %v", err)
	}
}

// A lost lock is never reported as released, even if its first request had no answer.
func TestLossAfterAnUnansweredTake(t *testing.T) {
	srv := startServer(t)
	p, admin := proxied(t, srv), srv.admin()
	l, err := lock.Open(t.Context(), "redis://"+p.Addr(), lock.TTL(30*time.Second))
	must(t, err)
	defer l.Close()
	first, err := l.Acquire(expect.Context(t), "first") // so that there is a connection
	must(t, err)
	must(t, first.Release(t.Context()))
	for _, silent := range []bool{false, true} {
		if silent {
			p.SetMode(faultproxy.DropReplies)
			time.AfterFunc(200*time.Millisecond, func() { p.SetMode(faultproxy.Pass) })
		}
		h, err := l.Acquire(expect.Context(t), "n")
		must(t, err)
		must(t, admin.Del(t.Context(), "interlock:{n}").Err())
		if err := h.Release(t.Context()); !errors.Is(err, lock.ErrLost) {
			t.Errorf("the first request had no answer: %v; the release of a lost lock: %v", silent, err)
		}
	}
}

func TestAcquire_TombstoneOfAThirdClaim_LockStaysHeld(t *testing.T) {
	ctx, s := expect.Context(t), openStore(t, startServer(t).url(""))
	abandoned := s.lock(t, "n")
	s.entry(abandoned).unanswered = true
	if err := abandoned.Free(ctx); !errors.Is(err, expect.ErrHeld) {
		t.Fatalf("Free left no tombstone: %v", err)
	}
	s.lock(t, "n")
	for _, others := range []int{0, driver.Any} {
		c := s.claim("n")
		c.Others = others
		if err := c.Take(ctx); !errors.Is(err, expect.ErrHeld) {
			t.Errorf("Others %d: got %v, want ErrHeld", others, err)
		}
	}
}
