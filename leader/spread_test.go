package leader_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/harness/child"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
	"github.com/interlock-go/lock/leader"
	"github.com/interlock-go/lock/memory"
	"github.com/interlock-go/lock/migrate"
)

func TestSpread_JoinLeaveAndKill_MoveFewestNames(t *testing.T) {
	expect.Slow(t)
	for _, n := range []int{1, 3, 11, 12, 100} {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				random, names, g := rand.New(rand.NewPCG(uint64(n), 0)), shards(n), newGroup(t)
				g.start(3, names)
				for range 20 {
					time.Sleep(time.Duration(random.Int64N(int64(10 * time.Second))))
					m := g.members[random.IntN(len(g.members))]
					switch {
					case len(g.members) < 2+random.IntN(6):
						names = slices.Clone(names)
						slices.Reverse(names)
						g.join(names)
						g.expectEven("a join", evenWithin, n, n/len(g.members))
					case random.IntN(3) > 0:
						g.expectEven("a leave", evenWithin, n, g.leave(m))
					default:
						time.Sleep(newFor)
						g.expectEven("a kill", expiryLimit+evenWithin, n, g.kill(m))
					}
				}
			})
		})
	}
}

func TestSpread_StaggeredStart_MovesNothing(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		g := newGroup(t)
		for range 5 {
			time.Sleep(900 * time.Millisecond)
			g.join(shards(300))
		}
		g.expectEven("the start", evenWithin, 300, 300)
	})
}

// Names are handed over just when those that were seen free after the leave are due.
func TestSpread_JoinSoonAfterLeave_SharesBecomeEven(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		g := newGroup(t)
		g.start(3, shards(12))
		for d := time.Duration(0); d < 2*time.Second; d += 25 * time.Millisecond {
			g.leave(g.members[0])
			time.Sleep(d)
			g.join(shards(12))
			g.expectEven("a replacement", evenWithin, 12, -1)
		}
	})
}

func TestSpread_Outage_MovesNothing(t *testing.T) {
	for _, d := range []time.Duration{12 * time.Second, 25 * time.Second, 31 * time.Second, 2 * time.Minute} {
		t.Run(d.String(), func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				g := newGroup(t)
				g.start(5, shards(32))
				before := g.assignment()
				for _, m := range g.members {
					m.cut.Store(true)
				}
				time.Sleep(d)
				for _, m := range g.members {
					m.cut.Store(false)
					time.Sleep(700 * time.Millisecond)
				}
				terms := -1
				if d < lock.DefaultTTL/2 {
					terms = 0
				}
				g.expectEven("the outage", 2*evenWithin, 32, terms)
				if !maps.Equal(before, g.assignment()) {
					t.Error("names have moved")
				}
			})
		})
	}
}

// Their leaders learn of it only at the next renewal, so nobody else may take the names.
func TestSpread_StoreLosesItsData_MovesNothing(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		g := newGroup(t)
		g.open = func(m *member) lock.Locker { return open(t, unnotified{m}, lock.Logger(slog.New(slog.DiscardHandler))) }
		g.start(3, shards(12))
		before := g.assignment()
		for _, name := range heldNames(t, g.members[0].locker) {
			g.store.Break(name)
		}
		g.expectEven("the loss", lock.DefaultTTL, 12, 12)
		if !maps.Equal(before, g.assignment()) {
			t.Error("names have moved")
		}
	})
}

// unnotified is a store that tells a holder of its loss only when it renews.
type unnotified struct{ *member }

func (s unnotified) Do(ctx context.Context, claims []*driver.Claim) {
	for _, c := range claims {
		c.Lost = func(error) {}
	}
	s.member.Do(ctx, claims)
}

func heldNames(t *testing.T, l lock.Locker) []string {
	t.Helper()
	var names []string
	for e, err := range lock.List(t.Context(), l, "") {
		expect.OK(t, err)
		names = append(names, e.Name)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

func TestSpread_RolloutChangesList_EveryNameHasLeader(t *testing.T) {
	for name, next := range map[string][]string{"longer": shards(16), "shorter": shards(8), "shifted": shards(18)[6:], "disjoint": shards(24)[12:]} {
		t.Run(name, func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				g := newGroup(t)
				g.start(4, shards(12))
				for i := range 4 {
					g.join(next)
					g.expectShortGaps(append(shards(12), next...), time.Minute)
					g.leave(g.members[0])
					if i < 3 {
						g.expectShortGaps(append(shards(12), next...), 2*evenWithin)
					}
				}
				g.expectEven("the rollout", evenWithin, len(next), -1)
			})
		})
	}
}

func TestSpread_RolloutChangesList_NewProcessTakesOver(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		g := newGroup(t)
		g.start(4, shards(200))
		for range 3 {
			g.join(shards(201))
			time.Sleep(time.Minute)
			g.leave(g.members[0])
			g.expectEven("a replacement", evenWithin, 201, -1)
		}
	})
}

func TestSpread_AtRest_RequestsDoNotGrowWithNamesOfOthers(t *testing.T) {
	claims := func(processes int, otherList bool) (n int64) {
		virtualtime.Test(t, func(t *testing.T) {
			g := newGroup(t)
			g.start(processes, shards(30*processes))
			m := g.members[0]
			if otherList {
				m = g.join(shards(30*processes + 1))
			}
			time.Sleep(time.Minute)
			m.claims.Store(0)
			time.Sleep(time.Minute)
			n = m.claims.Load()
		})
		return n
	}
	for _, otherList := range []bool{false, true} {
		if few, many := claims(2, otherList), claims(10, otherList); many > few+few/5 {
			t.Errorf("with another list (%v): %d requests beside 60 names, and %d beside 300", otherList, few, many)
		}
	}
}

func TestSpread_WorkFails_OnlyItsNameRestarts(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		g := newGroup(t)
		var calls atomic.Int32
		usual := g.work
		g.work = func(ctx context.Context, m *member, name string) error {
			if name == "shard-3" && calls.Add(1) <= 6 {
				return fmt.Errorf("no such tenant: %w", lock.ErrInvalid)
			}
			return usual(ctx, m, name)
		}
		g.join(shards(12))
		g.join(shards(12))
		time.Sleep(5 * time.Second)
		if n := calls.Load(); n != 6 {
			t.Errorf("%d calls in 5 s, want 6", n)
		}
		g.expectEven("the failures", time.Minute, 12, 12+6)
		if n := g.logged(`name=shard-3 err="no such tenant`); n != 6 {
			t.Errorf("%d of 6 failures are logged", n)
		}
	})
}

func TestSpread_WorkIgnoresRebalance_KeepsLockAndIsReported(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		g := newGroup(t)
		g.work = func(ctx context.Context, _ *member, _ string) error {
			<-ctx.Done()
			time.Sleep(5 * time.Minute)
			return nil
		}
		g.start(1, shards(4))
		g.join(shards(4))
		time.Sleep(5 * time.Minute)
		if shares, _ := g.shares(); shares[0] != 4 || g.logged("work has not stopped") != 2 {
			t.Errorf("shares %v and %d reports, want 4 and 0, and 2", shares, g.logged("work has not stopped"))
		}
		g.expectEven("the work's end", evenWithin, 4, 2)
	})
}

func TestSpread_OneOfManyStopsLate_IsFoundQuickly(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		g := newGroup(t)
		var first atomic.Bool
		g.work = func(ctx context.Context, _ *member, _ string) error {
			<-ctx.Done()
			if !first.Swap(true) {
				time.Sleep(time.Minute)
			}
			return nil
		}
		g.start(9, shards(400))
		g.join(shards(400))
		g.expectEven("a join", time.Minute+evenWithin, 400, 40)
	})
}

func TestSpread_WorkOutlivesLostLock_EndsProcess(t *testing.T) {
	if os.Getenv("LEADER_TEST_HANGS") != "" {
		virtualtime.Test(t, func(t *testing.T) {
			g := newGroup(t)
			g.work = func(context.Context, *member, string) error { return hangs() }
			g.start(1, shards(2))
			g.store.Break("shard-1")
			time.Sleep(time.Minute)
		})
		return
	}
	cmd := child.Self("LEADER_TEST_HANGS=1")
	cmd.Args = append(cmd.Args, "-test.run=^"+t.Name()+"$", "-test.timeout=1m")
	p, err := child.Start(cmd, nil)
	expect.OK(t, err)
	if err := p.Wait(); err == nil || !strings.Contains(p.Output(), `"shard-1" still running 5s after its term`) {
		t.Errorf("the child ended with %v:\n%s", err, p.Output())
	}
}

func TestSpread_MayOverlapAndWorkOutlivesLock_AnotherProcessLeads(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		g := newGroup(t)
		g.opts = []leader.Option{leader.MayOverlap()}
		g.work = func(ctx context.Context, m *member, name string) error {
			<-ctx.Done()
			if errors.Is(context.Cause(ctx), lock.ErrLost) {
				g.end(m, name)
				time.Sleep(time.Minute)
			}
			return nil
		}
		g.start(2, shards(4))
		name := g.namesOf(g.members[0])[0]
		g.store.Break(name)
		time.Sleep(lock.DefaultTTL)
		if g.assignment()[name] != g.members[1] || g.newTerms() != 1 {
			t.Errorf("the other process has %v, want its own names and %s", g.namesOf(g.members[1]), name)
		}
		g.expectEven("the work's end", time.Minute, 4, 1)
	})
}

func TestSpread_OfAndBreak_WorkOnName(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		g := newGroup(t)
		g.opts = []leader.Option{leader.LockOptions(lock.Owner("web"))}
		g.start(2, shards(4))
		l := open(t, g.store)
		e, err := leader.Of(t.Context(), l, "shard-1")
		if err != nil || e == nil || e.Owner != "web" || e.Token == 0 {
			t.Fatalf("Of returned %+v, %v", e, err)
		}
		expect.OK(t, lock.Break(t.Context(), l, *e))
		g.expectEven("Break", lock.DefaultTTL/2, 4, 1)
	})
}

func TestSpread_NameHeldByOutsider_IsTakenAfterRelease(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		g := newGroup(t)
		h, err := open(t, g.store).TryAcquire(t.Context(), "shard-0")
		expect.OK(t, err)
		g.join(shards(12))
		g.join(shards(12))
		g.expectEven("the start", 5*time.Minute, 11, 11)
		expect.OK(t, h.Release(t.Context()))
		g.expectEven("the release", evenWithin, 12, 1)
	})
}

// unlabelled is a store that shows no owners and has no read locks, like MySQL.
type unlabelled struct{ *memory.Store }

func (s unlabelled) Traits() driver.Traits {
	traits := s.Store.Traits()
	traits.Shared = false
	return traits
}

func (s unlabelled) Inspect(ctx context.Context, name string) ([]driver.Entry, error) {
	entries, err := s.Store.Inspect(ctx, name)
	for i := range entries {
		entries[i].Owner = ""
	}
	return entries, err
}

func TestSpread_OnTwoStores_CountsEachProcessOnce(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		g, second := newGroup(t), unlabelled{memory.NewStore()}
		g.open = func(m *member) lock.Locker {
			l, err := migrate.Both(open(t, m), open(t, second))
			expect.OK(t, err)
			t.Cleanup(func() { _ = l.Close() })
			return l
		}
		g.start(3, shards(12))
	})
}

// renaming is a wrapper that gives each lock another name.
type renaming struct{ lock.Locker }

func (r renaming) Unwrap() lock.Locker { return r.Locker }

func (r renaming) TryAcquire(ctx context.Context, name string, opts ...lock.Option) (*lock.Handle, error) {
	return r.Locker.TryAcquire(ctx, fmt.Sprintf("%x", name), opts...)
}

func TestSpread_WrapperRenamesLocks_Balances(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		g := newGroup(t)
		g.open = func(m *member) lock.Locker { return renaming{open(t, m)} }
		g.start(2, shards(13))
		g.join(shards(13))
		g.expectEven("a join", evenWithin, 13, 4)
	})
}

func TestSpread_NamesHeldByOthers_IsLogged(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		g := newGroup(t)
		_, err := lock.TryAll(t.Context(), open(t, g.store), shards(4))
		expect.OK(t, err)
		g.join(shards(4))
		time.Sleep(time.Minute)
		if n := g.logged("another group"); n != 1 {
			t.Errorf("%d warnings, want 1", n)
		}
	})
}

func TestSpread_LockerDefaults_DoNotKeepProcessInGroup(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		g := newGroup(t)
		g.open = func(m *member) lock.Locker { return open(t, m, lock.WithToken(), lock.MinHold(time.Hour)) }
		g.start(1, shards(4))
		want := append(shards(4), "shards/members", "shards/members/_active")
		if got := heldNames(t, g.members[0].locker); !slices.Equal(got, want) {
			t.Errorf("the store has %q, want %q as in format.md", got, want)
		}
		g.leave(g.members[0])
		time.Sleep(time.Second)
		if got := heldNames(t, open(t, g.store)); !slices.Equal(got, shards(4)) {
			t.Errorf("after the leave, the store has %q", got)
		}
	})
}

// Some stores read through a new connection, and renew through an old one.
func TestSpread_LoginRefused_EndsOnlyProcessWithoutNames(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		g := newGroup(t)
		g.start(1, shards(3))
		m := g.members[0]
		m.refused.Store(true)
		g.expectEven("the refusal", time.Minute, 3, 0)
		if n := g.logged("cannot balance"); n != 1 {
			t.Errorf("%d warnings, want 1", n)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		err := leader.Spread(ctx, m.locker, "other", []string{"a"}, func(context.Context, string, leader.Term) error { return nil })
		if !errors.Is(err, lock.ErrRefused) {
			t.Errorf("got %v, want ErrRefused", err)
		}
	})
}

func TestSpread_LockerCloses_ReturnsAfterWork(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		l := open(t, memory.NewStore())
		time.AfterFunc(time.Minute, func() { _ = l.Close() })
		var returned atomic.Int32
		err := leader.Spread(t.Context(), l, "shards", shards(3), func(ctx context.Context, _ string, _ leader.Term) error {
			<-ctx.Done()
			time.Sleep(time.Second)
			returned.Add(1)
			return nil
		})
		if !errors.Is(err, lock.ErrClosed) || returned.Load() != 3 {
			t.Errorf("got %v after %d of 3 calls had returned", err, returned.Load())
		}
	})
}

func TestSpread_BadInput_IsRefusedBeforeWork(t *testing.T) {
	l := open(t, memory.NewStore())
	blind := open(t, struct{ driver.Store }{memory.NewStore()})
	for _, c := range []struct {
		locker lock.Locker
		group  string
		names  []string
		opts   []leader.Option
		class  error
		text   string
	}{
		{nil, "g", shards(1), nil, lock.ErrInvalid, "nil"},
		{l, "", shards(1), nil, lock.ErrInvalid, "empty group"},
		{l, strings.Repeat("g", 257), shards(1), nil, lock.ErrInvalid, "maximum of 256"},
		{l, "g", nil, nil, lock.ErrInvalid, "no names"},
		{l, "g", []string{"a", ""}, nil, lock.ErrInvalid, "empty name"},
		{l, "g", []string{"a", "b", "a"}, nil, lock.ErrInvalid, `duplicate name "a"`},
		{l, "g", []string{"g/members"}, nil, lock.ErrInvalid, "reserved"},
		{l, "g", shards(1), []leader.Option{leader.StopWithin(5)}, lock.ErrInvalid, "add a unit"},
		{l, "g", shards(1), []leader.Option{leader.LockOptions(lock.TTL(30))}, lock.ErrInvalid, "add a unit"},
		{l, "g", []string{"g/members/_active"}, nil, lock.ErrInvalid, "reserved"},
		{l, "g", shards(1), []leader.Option{leader.NamesFrom(nil)}, lock.ErrInvalid, "nil channel"},
		{blind, "g", shards(1), nil, lock.ErrUnsupported, "Redis"},
	} {
		err := leader.Spread(expect.Context(t), c.locker, c.group, c.names, func(context.Context, string, leader.Term) error {
			t.Errorf("%s: the work was called", c.text)
			return nil
		}, c.opts...)
		if !errors.Is(err, c.class) || !strings.Contains(err.Error(), c.text) {
			t.Errorf("got %v, want %v with %q", err, c.class, c.text)
		}
	}
}
