package redlock

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// logged has the text of what is logged while a test runs.
type logged struct {
	mu  sync.Mutex
	all bytes.Buffer
}

func (l *logged) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.all.Write(p)
}

func (l *logged) take() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	defer l.all.Reset()
	return l.all.String()
}

func logs(t *testing.T) *logged {
	t.Helper()
	l, before := new(logged), slog.Default()
	slog.SetDefault(slog.New(slog.NewTextHandler(l, nil)))
	t.Cleanup(func() { slog.SetDefault(before) })
	return l
}

// The clock of a server jumps, which ends a lock there. A Locker that is opened
// only then cannot know what the clock was.
func TestClockThatJumpedBeforeOpenHasNoVote(t *testing.T) {
	t.Parallel()
	ss := start(t, 3, testserver.RedisOptions{FakeClock: true})
	ps, via := proxies(t, ss.addrs())
	const ttl = 20 * time.Second
	for _, params := range []string{"max_ttl=25s&quarantine=off", "max_ttl=25s"} {
		a := open1(t, urlOf(via, "max_ttl=25s&quarantine=off"), lock.TTL(ttl))
		ps[2].SetMode(faultproxy.Refuse)
		ps[2].Cut()
		h, err := a.Acquire(expect.Context(t), "n"+params)
		must(t, err)
		must(t, ss[0].Jump(31*time.Second))
		within(t, 5*time.Second, "the first server has let the lock go", func() bool {
			left, err := residue(t.Context(), ss.addrs()[:1], "n")
			must(t, err)
			return len(left) == 0
		})
		b := open1(t, urlOf(ss.addrs(), params), lock.TTL(ttl))
		if second, err := b.TryAcquire(t.Context(), "n"+params); err == nil {
			t.Errorf("%s: two holders, the first one's lock is %v", params, h.Err())
			must(t, second.Release(t.Context()))
		} else if !errors.Is(err, lock.ErrHeld) && !errors.Is(err, lock.ErrUnavailable) {
			t.Errorf("%s: %v", params, err)
		}
		_ = h.Release(t.Context())
		must(t, ss[0].Jump(0))
		ps[2].SetMode(faultproxy.Pass)
	}
}

// All servers' clocks seem to step when it is ours that stood still.
func TestStepOfAllClocksLosesNothing(t *testing.T) {
	t.Parallel()
	ss := start(t, 3, testserver.RedisOptions{FakeClock: true})
	l := open1(t, urlOf(ss.addrs(), "quarantine=off"), lock.TTL(30*time.Second))
	h, err := l.Acquire(expect.Context(t), "n")
	must(t, err)
	for _, step := range []time.Duration{50 * time.Millisecond, 700 * time.Millisecond, -50 * time.Millisecond} {
		for _, s := range ss {
			must(t, s.Jump(step))
		}
		if err := h.Confirm(t.Context()); err != nil {
			t.Fatalf("after a step to %v: %v", step, err)
		}
		other, err := l.TryAcquire(t.Context(), "other")
		if err != nil {
			t.Fatalf("after a step to %v: %v", step, err)
		}
		must(t, other.Release(t.Context()))
	}
	must(t, h.Release(t.Context()))
}

// Servers that are restarted one after the other lose no lock that is held, if
// there is time for a renewal between: they have no vote for new ones, but take
// back what a majority has.
func TestRollingRestartLosesNoHeldLock_Long(t *testing.T) {
	t.Parallel()
	ss := start(t, 3, testserver.RedisOptions{})
	first := open1(t, urlOf(ss.addrs(), "quarantine=off"))
	h, err := first.Acquire(expect.Context(t), "n") // so that they have marks
	must(t, err)
	must(t, h.Release(t.Context()))
	time.Sleep(5 * time.Second)
	l := open1(t, urlOf(ss.addrs(), "max_ttl=5s"), lock.TTL(5*time.Second))
	h, err = l.Acquire(expect.Context(t), "n")
	must(t, err)
	awaitEverywhere(t, ss)
	for i, s := range ss {
		must(t, s.Kill())
		must(t, s.Restart())
		within(t, 5*time.Second, "the server has the lock again", func() bool {
			left, err := residue(t.Context(), ss.addrs()[i:i+1], "n")
			must(t, err)
			return len(left) == 1 || h.Err() != nil
		})
		back := time.Now()
		within(t, 10*time.Second, "a renewal, at which it counts", func() bool { return h.Err() != nil || h.Deadline().After(back.Add(h.TTL())) })
		if err := h.Err(); err != nil {
			t.Fatalf("after the restart of %d servers: %v", i+1, err)
		}
	}
	must(t, h.Release(t.Context()))
}

// Where a lock is held, it does not matter for the answer what is wrong with a
// minority of the servers.
func TestHeldIsSaidWhateverAMinorityDoes(t *testing.T) {
	t.Parallel()
	for _, n := range []int{3, 5} {
		ss := start(t, n, testserver.RedisOptions{})
		ps, via := proxies(t, ss.addrs())
		a := open1(t, urlOf(ss.addrs(), "quarantine=off"))
		h, err := a.Acquire(expect.Context(t), "n")
		must(t, err)
		within(t, 5*time.Second, "all have the lock", func() bool {
			left, err := residue(t.Context(), ss.addrs(), "n")
			must(t, err)
			return len(left) == n
		})
		b := open1(t, urlOf(via, "quarantine=off"))
		for what, mode := range map[string]faultproxy.Mode{"refuse": faultproxy.Refuse, "reset": faultproxy.Reset, "hang": faultproxy.Blackhole, "are slow": faultproxy.Delay(60 * time.Millisecond)} {
			for i := range n / 2 {
				ps[i].SetMode(mode)
				ps[i].Cut()
			}
			for range 20 {
				_, err := b.TryAcquire(t.Context(), "n")
				if !errors.Is(err, lock.ErrHeld) {
					t.Errorf("%d of %d servers %s: %v", n/2, n, what, err)
					break
				}
			}
			for _, p := range ps {
				p.SetMode(faultproxy.Pass)
			}
		}
		for i := range n/2 + 1 {
			ps[i].SetMode(faultproxy.Refuse)
			ps[i].Cut()
		}
		if _, err := b.TryAcquire(t.Context(), "n"); !errors.Is(err, lock.ErrUnavailable) || errors.Is(err, lock.ErrHeld) {
			t.Errorf("without a majority: %v", err)
		}
		must(t, h.Release(t.Context()))
	}
}

// One server has one vote, whenever it comes to light that it is one.
func TestOneServerHasOneVote(t *testing.T) {
	t.Parallel()
	ss := start(t, 2, testserver.RedisOptions{})
	if l, err := lock.Open(t.Context(), urlOf([]string{ss[0].Addr(), ss[0].Addr(), ss[1].Addr()}, "quarantine=off")); !errors.Is(err, lock.ErrInvalid) {
		t.Errorf("one address twice: %v", err)
		if err == nil {
			must(t, l.Close())
		}
	}
	ps, via := proxies(t, []string{ss[0].Addr(), ss[0].Addr(), ss[1].Addr()})
	for _, restart := range []bool{false, true} {
		// The first server has two names, and is away or known by one of them only.
		ps[0].SetMode(faultproxy.Refuse)
		if !restart {
			ps[1].SetMode(faultproxy.Refuse)
		}
		l := open1(t, urlOf(via, "quarantine=off"))
		if restart {
			must(t, ss[0].Kill())
			must(t, ss[0].Restart())
		}
		ps[0].SetMode(faultproxy.Pass)
		ps[1].SetMode(faultproxy.Pass)
		ps[2].SetMode(faultproxy.Refuse)
		ps[2].Cut()
		for end := time.Now().Add(2 * time.Second); time.Now().Before(end); time.Sleep(20 * time.Millisecond) {
			if h, err := l.TryAcquire(t.Context(), "n"); err == nil {
				t.Errorf("restarted %v: one of two servers gave the lock, with two votes", restart)
				must(t, h.Release(t.Context()))
				break
			}
		}
		_, err := l.TryAcquire(t.Context(), "n")
		if err == nil || !strings.Contains(err.Error(), "one server") {
			t.Errorf("restarted %v: the error does not say why: %v", restart, err)
		}
		ps[2].SetMode(faultproxy.Pass)
		h, err := l.Acquire(expect.Context(t), "n")
		must(t, err)
		must(t, h.Release(t.Context()))
	}
}

// What keeps a Locker from getting locks is said when it is opened, not found out
// after a minute.
func TestOpenTellsWhatIsAmiss(t *testing.T) {
	ss := start(t, 3, testserver.RedisOptions{})
	l := logs(t)
	open1(t, urlOf(ss.addrs(), ""))
	if text := l.take(); !strings.Contains(text, "no lock yet: wait ") || strings.Contains(text, "quarantine=off") || !strings.Contains(text, "for=1m") && !strings.Contains(text, "for=5") {
		t.Errorf("fresh servers: %q", text)
	}
	open1(t, urlOf(ss.addrs(), "quarantine=off"))
	if text := l.take(); text != "" {
		t.Errorf("nothing is amiss: %q", text)
	}
	unknown := goredis.NewClient(&goredis.Options{Addr: "no-such-host.invalid:6379", Dialer: func(context.Context, string, string) (net.Conn, error) {
		return nil, &net.DNSError{Err: "no such host", IsNotFound: true}
	}})
	defer unknown.Close()
	misspelt, err := New(t.Context(), []*goredis.Client{admin(t, ss[0].Addr()), admin(t, ss[1].Addr()), unknown}, Options{Quarantine: Off})
	must(t, err)
	must(t, misspelt.Close())
	if text := l.take(); !strings.Contains(text, "no-such-host.invalid") || !strings.Contains(text, "resolve") {
		t.Errorf("a name that does not resolve: %q", text)
	}
	must(t, ss[2].Kill())
	open1(t, urlOf(ss.addrs(), "quarantine=off"))
	if text := l.take(); !strings.Contains(text, ss[2].Addr()) {
		t.Errorf("a server that is away: %q", text)
	}
	if _, err := open1(t, urlOf(ss.addrs(), "")).Acquire(expect.Context(t), "n", lock.MaxWait(2*time.Second)); err == nil || !strings.Contains(err.Error(), "no vote for") {
		t.Errorf("the error of an Acquire does not say why: %v", err)
	}
}

// One server after the other dies, stops or has its clock set, and Lockers come and
// go: there is one holder, and everybody gets the lock.
func TestOneHolderWhateverOneServerDoes(t *testing.T) {
	ss := start(t, 3, testserver.RedisOptions{FakeClock: true})
	const maxTTL = 2 * time.Second
	open1(t, urlOf(ss.addrs(), "quarantine=off")) // gives the servers their marks
	time.Sleep(maxTTL + 100*time.Millisecond)
	logs(t) // the Lockers have much to say
	ctx, cancel := context.WithTimeout(t.Context(), expect.Lasts(t, "INTERLOCK_SOAK", 20*time.Second))
	defer cancel()
	var all sync.WaitGroup
	var fault atomic.Value
	fault.Store("none")
	all.Go(func() {
		for n := 0; ctx.Err() == nil; n++ {
			i := rand.N(len(ss))
			s, jump := ss[i], rand.N(20*time.Second)-5*time.Second
			do := []struct {
				what        string
				begin, stop func() error
			}{
				{"is dead", s.Kill, s.Restart},
				{"is stopped", s.Pause, s.Resume},
				{fmt.Sprint("is ahead by ", jump), func() error { return s.Jump(jump) }, func() error { return s.Jump(0) }},
			}[n%3]
			fault.Store(fmt.Sprintf("server %d %s", i, do.what))
			must(t, do.begin())
			time.Sleep(rand.N(maxTTL))
			must(t, do.stop())
			time.Sleep(maxTTL + time.Second) // it has its vote again: one fault at a time
		}
	})
	for name := range 3 {
		name := fmt.Sprint("n", name)
		var holder atomic.Pointer[lock.Handle]
		use := func(l lock.Locker) {
			actx, cancel := context.WithTimeout(ctx, 10*time.Second)
			defer cancel()
			h, err := l.Acquire(actx, name)
			if err != nil {
				if ctx.Err() == nil {
					t.Errorf("%s, since %v: %v", name, fault.Load(), err)
				}
				return
			}
			if other := holder.Swap(h); other != nil && other.Err() == nil && h.Err() == nil {
				t.Errorf("two holders of %s, since %v", name, fault.Load())
			}
			time.Sleep(rand.N(400 * time.Millisecond))
			_ = h.Release(context.WithoutCancel(ctx))
		}
		for range 3 {
			all.Go(func() {
				for ctx.Err() == nil {
					l, err := lock.Open(ctx, impatientURL(ss.addrs(), "max_ttl=2s"), lock.TTL(time.Second))
					if err != nil {
						continue
					}
					for range 1 + rand.N(20) {
						use(l)
					}
					_ = l.Close()
				}
			})
		}
	}
	all.Wait()
}

// Of those who try at the same moment one has the lock: a job that each host skips
// where another has it would run nowhere.
func TestSomebodyHasTheLockThatAllTry(t *testing.T) {
	t.Parallel()
	for _, n := range []int{3, 5} {
		ss := start(t, n, testserver.RedisOptions{})
		var lockers []lock.Locker
		for k := range n {
			ps, via := proxies(t, ss.addrs())
			for i, p := range ps {
				if i != k { // each has a server next to it, which it reaches first
					p.SetMode(faultproxy.Delay(5 * time.Millisecond))
				}
			}
			url := urlOf(via, "quarantine=off")
			lockers = append(lockers, open1(t, url, lock.Owner("all alike")))
		}
		nobody := 0
		for i := range 30 {
			name := fmt.Sprint("job", i)
			var all sync.WaitGroup
			won := make([]*lock.Handle, len(lockers))
			begin := make(chan struct{})
			for k, l := range lockers {
				all.Go(func() {
					<-begin
					h, err := l.TryAcquire(t.Context(), name)
					if err != nil && !errors.Is(err, lock.ErrHeld) {
						t.Errorf("%s: %v", name, err)
					}
					won[k] = h
				})
			}
			close(begin)
			all.Wait()
			winners := 0
			for _, h := range won {
				if h != nil {
					winners++
					must(t, h.Release(t.Context()))
				}
			}
			if winners > 1 {
				t.Errorf("%s: %d have the lock", name, winners)
			}
			if winners == 0 {
				nobody++
			}
		}
		if nobody > 0 {
			t.Errorf("%d servers: in %d of 30 rounds everybody was told that another has the lock", n, nobody)
		}
	}
}
