package leader_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/stores/memstore"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
	"github.com/interlock-go/lock/leader"
	"github.com/interlock-go/lock/migrate"
)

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

// The next renewal would tell the leaders too late, since others take names that stay free.
func TestSpread_StoreLosesItsData_MovesNothing(t *testing.T) {
	for after := time.Duration(0); after < lock.DefaultTTL; after += 1300 * time.Millisecond {
		virtualtime.Test(t, func(t *testing.T) {
			g := newGroup(t)
			g.open = func(m *member) lock.Locker { return open(t, unnotified{m}, lock.Logger(slog.New(slog.DiscardHandler))) }
			g.start(3, shards(12))
			time.Sleep(after)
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

// unlabelled is a store that shows no owners and has no read locks, like MySQL.
type unlabelled struct{ *memstore.Store }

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
		g, second := newGroup(t), unlabelled{memstore.New()}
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

func TestSpread_CannotCount_TakesOver(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		g := newGroup(t)
		g.start(2, shards(12))
		g.members[0].refused.Store(true)
		time.Sleep(time.Minute)
		g.expectEven("a leave", 2*evenWithin, 12, g.leave(g.members[1]))
	})
}

// refusing is a store that cannot take the locks whose names contain part, as a full one may.
type refusing struct {
	*member
	part string
}

func (s refusing) Do(ctx context.Context, claims []*driver.Claim) {
	var allowed []*driver.Claim
	for _, c := range claims {
		if c.Op == driver.Take && strings.Contains(c.Name, s.part) {
			s.claims.Add(1)
			c.Answer = driver.Answer{Err: driver.ErrUnavailable}
		} else {
			allowed = append(allowed, c)
		}
	}
	s.member.Do(ctx, allowed)
}

func TestSpread_StoreRefusesSomeLocks_RetriesWithPauses(t *testing.T) {
	for _, part := range []string{"_active", "_paused", "_wanted", "_extra", "shard-"} {
		t.Run(part, func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				g := newGroup(t)
				g.start(2, shards(13))
				g.open = func(m *member) lock.Locker {
					return open(t, refusing{m, part}, lock.Logger(slog.New(slog.DiscardHandler)))
				}
				m := g.join(shards(13))
				const seconds = 60
				g.expectShortGaps(shards(13), seconds*time.Second)
				if rate := m.claims.Load() / seconds; rate > 50 {
					t.Errorf("%d requests a second", rate)
				}
			})
		})
	}
}

// slowReads is a store that is overloaded or far away.
type slowReads struct{ *member }

func (s slowReads) Inspect(ctx context.Context, name string) ([]driver.Entry, error) {
	time.Sleep(600 * time.Millisecond)
	return s.member.Inspect(ctx, name)
}

func TestSpread_SlowStore_DeathOfNewProcessPausesHandOvers(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		g := newGroup(t)
		g.open = func(m *member) lock.Locker {
			return open(t, slowReads{m}, lock.Logger(slog.New(slog.NewTextHandler(g, nil))))
		}
		for range 3 {
			g.join(shards(12))
			g.expectEven("a join", time.Minute, 12, -1)
		}
		g.expectEven("a kill", time.Minute, 12, g.kill(g.members[2]))
		if n := g.logged("pausing hand-overs"); n != 2 {
			t.Errorf("%d of 2 processes pause hand-overs", n)
		}
	})
}
