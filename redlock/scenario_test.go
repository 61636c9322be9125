package redlock

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// scenario notes how a failure of Redlock's ended, and compares it with the
// table in docs/backends/redlock.md.
func scenario(t *testing.T, what, ends string) {
	t.Helper()
	page, err := os.ReadFile("../docs/backends/redlock.md")
	must(t, err)
	if row := fmt.Sprintf("| %s | %s |\n", what, ends); !strings.Contains(string(page), row) {
		t.Errorf("docs/backends/redlock.md does not have the row\n%s", row)
	}
}

func TestScenarioPause(t *testing.T) {
	t.Parallel()
	ss := start(t, 5, testserver.RedisOptions{})
	url := urlOf(ss.addrs(), "quarantine=off")
	a, b := open1(t, url, lock.TTL(ttl)), open1(t, url, lock.TTL(ttl))
	h, err := a.Acquire(expect.Context(t), "n", lock.NoRenew()) // as one does who is stopped
	must(t, err)
	next, err := b.Acquire(expect.Context(t), "n")
	must(t, err)
	_, token := h.Token()
	if h.Err() == nil || token {
		t.Fatalf("the holder that was stopped: %v, token %v", h.Err(), token)
	}
	must(t, next.Release(t.Context()))
	scenario(t, "The holder pauses beyond its TTL", "The next caller gets the lock; only fencing stops the late write")
}

func TestScenarioClockJump(t *testing.T) {
	t.Parallel()
	ss := start(t, 5, testserver.RedisOptions{FakeClock: true})
	const long = 20 * time.Second
	url := urlOf(ss.addrs(), "max_ttl=25s&quarantine=off")
	for _, n := range []int{1, 3} {
		a, witness := open1(t, url), open1(t, url, lock.TTL(long))
		h, err := a.Acquire(expect.Context(t), "n", lock.NoRenew(), lock.TTL(long))
		must(t, err)
		within(t, 5*time.Second, "all five have it", func() bool {
			left, err := residue(t.Context(), ss.addrs(), "n")
			must(t, err)
			return len(left) == 5
		})
		if n == 1 {
			// The one that jumps is one of three that have it.
			for _, s := range ss[3:] {
				must(t, admin(t, s.Addr()).Del(t.Context(), "interlock:{n}").Err())
			}
		}
		for _, s := range ss[:n] {
			must(t, s.Jump(31*time.Second))
			within(t, 5*time.Second, "the server has let the lock go", func() bool {
				return admin(t, s.Addr()).Exists(context.WithoutCancel(t.Context()), "interlock:{n}").Val() == 0
			})
		}
		for _, other := range []struct {
			who string
			l   lock.Locker
			two bool
		}{{"one who knew the clocks", witness, false}, {"one who comes later", open1(t, url, lock.TTL(long)), n == 3}} {
			within(t, 5*time.Second, "the last attempt has given back what it won", func() bool {
				left, err := residue(t.Context(), ss[:n].addrs(), "n")
				must(t, err)
				return len(left) == 0
			})
			second, err := other.l.TryAcquire(t.Context(), "n")
			if two := err == nil && h.Err() == nil; two != other.two {
				t.Errorf("%d clocks of 5 jumped, two holders with %s: %v (%v)", n, other.who, two, err)
			}
			if err == nil {
				must(t, second.Release(t.Context()))
			}
		}
		if n == 3 {
			if err := h.Extend(t.Context(), long); !errors.Is(err, lock.ErrLost) {
				t.Errorf("the first one's next renewal: %v", err)
			}
		}
		_ = h.Release(t.Context())
		for _, s := range ss {
			must(t, s.Jump(0))
			must(t, admin(t, s.Addr()).FlushAll(t.Context()).Err())
		}
	}
	scenario(t, "A minority's clocks jump, and it is noticed", "No second holder: they lose their votes")
	scenario(t, "A majority's clocks jump alike", "Two holders until the next renewal, if the second Locker is new")
}

func TestScenarioHangingNode(t *testing.T) {
	t.Parallel()
	ss := start(t, 5, testserver.RedisOptions{})
	l := open1(t, urlOf(ss.addrs(), "quarantine=off"), lock.TTL(ttl))
	ps := ss[:2]
	must(t, ps.each((*testserver.Redis).Pause))
	defer func() { must(t, ps.each((*testserver.Redis).Resume)) }()
	for i := range 50 {
		name := fmt.Sprintf("n%d", i%5)
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		h, err := l.Acquire(ctx, name)
		must(t, err)
		must(t, h.Extend(ctx, ttl))
		if left := time.Until(h.Deadline()); left < ttl/2 {
			t.Errorf("round %d: %v are left of %v", i, left, ttl)
		}
		must(t, h.Release(ctx))
		cancel()
	}
	scenario(t, "A minority hangs", "No effect")
}

func TestScenarioSplitVotes(t *testing.T) {
	t.Parallel()
	ss := start(t, 3, testserver.RedisOptions{})
	var wg sync.WaitGroup
	var mu sync.Mutex
	inside, rounds := 0, 0
	for range 6 {
		l := open1(t, urlOf(ss.addrs(), "quarantine=off"), lock.TTL(ttl))
		wg.Go(func() {
			for range 10 {
				ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
				h, err := l.Acquire(ctx, "n")
				if err != nil {
					t.Error(err)
					cancel()
					return
				}
				mu.Lock()
				inside++
				rounds++
				if inside > 1 {
					t.Errorf("%d holders", inside)
				}
				inside--
				mu.Unlock()
				if err := h.Release(ctx); err != nil {
					t.Error(err)
				}
				cancel()
			}
		})
	}
	wg.Wait()
	if rounds != 60 {
		t.Errorf("%d of 60 rounds were done", rounds)
	}
	scenario(t, "Votes are split", "The earliest caller keeps its votes; the others yield")
}

func TestScenarioRestart(t *testing.T) {
	// The steps are those of TestForgetfulServerHasNoVote.
	scenario(t, "A server restarts empty", "No second holder: quarantine")
}

// Servers close connections that rest. With TLS too, that costs no request its answer.
func TestClosedWhileTheyRested(t *testing.T) {
	ss := start(t, 3, testserver.RedisOptions{TLS: true})
	var clients, admins []*goredis.Client
	for _, s := range ss {
		config, err := s.Certs().Client()
		must(t, err)
		for _, all := range []*[]*goredis.Client{&clients, &admins} {
			c := goredis.NewClient(&goredis.Options{Addr: s.Addr(), TLSConfig: config})
			t.Cleanup(func() { _ = c.Close() })
			*all = append(*all, c)
		}
	}
	l, err := New(t.Context(), clients, Options{NodeTimeout: 2 * time.Second, Quarantine: Off})
	must(t, err)
	defer l.Close()
	h, err := l.Acquire(expect.Context(t), "n")
	must(t, err)
	must(t, h.Release(t.Context()))
	for _, a := range admins {
		must(t, a.ClientKillByFilter(t.Context(), "type", "normal", "skipme", "yes").Err())
	}
	time.Sleep(100 * time.Millisecond) // the news is on its way
	_, err = l.TryAcquire(t.Context(), "n")
	must(t, err)
}
