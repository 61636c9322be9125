package leader_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/stores/memstore"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
	"github.com/interlock-go/lock/leader"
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

// The first process begins its work before the last has started.
func TestSpread_SlowStart_NamesWaitForProcessesThatStillCount(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		g := newGroup(t)
		for range 5 {
			time.Sleep(1400 * time.Millisecond)
			g.join(shards(60))
		}
		// The first two take a third and a quarter, and keep a fifth.
		g.expectEven("the start", evenWithin, 60, 60+8+3)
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

func TestSpread_LockerCloses_ReturnsAfterWork(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		l := open(t, memstore.New())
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
	l := open(t, memstore.New())
	blind := open(t, struct{ driver.Store }{memstore.New()})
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
