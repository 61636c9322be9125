package leader_test

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/stores/memstore"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
	"github.com/interlock-go/lock/leader"
)

// send gives a list to one process after another, over the time d.
func (g *group) send(names []string, d time.Duration) {
	for _, m := range g.members {
		m.lists <- names
		time.Sleep(d / time.Duration(len(g.members)))
	}
}

func TestNamesFrom_OneAddedEachSecond_NothingRestarts(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		g := newGroup(t)
		g.start(5, shards(300))
		for n := 301; n <= 360; n++ {
			g.send(shards(n), time.Second)
			if running := len(g.assignment()); running < n-2 {
				t.Fatalf("%d of %d names run", running, n)
			}
		}
		g.expectEven("the changes", time.Minute, 360, 60)
	})
}

func TestNamesFrom_NameRemoved_MovesOneOnlyIfUneven(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		g, names, random := newGroup(t), shards(22), rand.New(rand.NewPCG(1, 1))
		g.start(4, names)
		for len(names) > 0 {
			i, moves := random.IntN(len(names)), 0
			if shares, _ := g.shares(); len(g.namesOf(g.assignment()[names[i]])) < slices.Max(shares) {
				moves = 1
			}
			names = slices.Delete(slices.Clone(names), i, i+1)
			g.send(names, 2*time.Second)
			g.expectEven("a removal", 5*evenWithin, len(names), moves)
		}
		g.send(shards(30), time.Second)
		g.expectEven("the empty list", evenWithin, 30, 30)
	})
}

func TestNamesFrom_ListsDiffer_EveryNameRuns(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		g := newGroup(t)
		for i := range 5 {
			g.join(shards(67 + i))
		}
		time.Sleep(2 * evenWithin)
		if shares, sum := g.shares(); sum != 71 || slices.Min(shares) < 13 {
			t.Errorf("the shares of 71 names are %v", shares)
		}
		time.Sleep(time.Minute)
		g.members[0].lists <- nil
		time.Sleep(3 * evenWithin)
		g.expectShortGaps(shards(71), 2*evenWithin)
		if shares, _ := g.shares(); shares[0] > 0 {
			t.Errorf("beside an empty list, the shares of 71 names are %v", shares)
		}
		g.send(shards(100), time.Minute)
		g.expectEven("the last change", evenWithin, 100, -1)
	})
}

func TestNamesFrom_InvalidListOrClosedChannel_KeepsList(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		g := newGroup(t)
		m := g.join(nil)
		m.lists <- shards(3)
		m.lists <- []string{"a", "a"}
		close(m.lists)
		g.expectEven("the lists", time.Minute, 3, 3)
		if n := g.logged("duplicate name"); n != 1 {
			t.Errorf("%d reports, want 1", n)
		}
	})
}

func TestNamesFrom_NameReturnsWhileItStops_RunsAgain(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		g := newGroup(t)
		g.start(1, shards(3))
		time.Sleep(time.Minute)
		g.send(shards(2), 20*time.Millisecond)
		g.send(shards(3), 0)
		g.expectEven("the return", time.Second, 3, 1)
	})
}

func TestNamesFrom_InRun_IsRefused(t *testing.T) {
	err := leader.Run(expect.Context(t), open(t, memstore.New()), "n",
		func(context.Context, leader.Term) error { return errors.New("called") }, leader.NamesFrom(make(chan []string)))
	if !errors.Is(err, lock.ErrInvalid) {
		t.Errorf("got %v, want ErrInvalid", err)
	}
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

// The shorter list causes a second hand-over before the names of the first are taken back.
func TestSpread_AskerListsOtherNames_HandOversDoNotRepeat(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		g, others := newGroup(t), []string{"a", "b"}
		_, err := lock.TryAll(t.Context(), open(t, g.store), others)
		expect.OK(t, err)
		g.start(1, shards(12))
		g.join(others)
		time.Sleep(3900 * time.Millisecond)
		kept := g.namesOf(g.members[0])
		handedOver := slices.DeleteFunc(shards(12), func(name string) bool { return slices.Contains(kept, name) })
		g.members[0].lists <- slices.Concat(kept, handedOver[2:])
		time.Sleep(50 * time.Second)
		if n := g.newTerms(); n != 4+1 {
			t.Errorf("%d restarts, want one for each name that was handed over", n)
		}
	})
}
