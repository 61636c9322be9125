package leader_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/child"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
	"github.com/interlock-go/lock/leader"
)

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

// A peer's search holds a free name for a moment. A process whose other work has just failed too would
// not take the name back, if it had lost it then.
func TestSpread_NameIsHeldBrieflyBetweenTwoCalls_WorkerKeepsIt(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		g := newGroup(t)
		fail := map[string]chan error{"shard-0": make(chan error), "shard-1": make(chan error)}
		g.work = func(ctx context.Context, _ *member, name string) error {
			select {
			case err := <-fail[name]:
				return err
			case <-ctx.Done():
				return nil
			}
		}
		g.start(1, shards(2))
		peer := open(t, g.store)
		_, err := peer.TryAcquire(t.Context(), "shards/members/_freed", lock.Shared())
		expect.OK(t, err)
		time.Sleep(time.Minute)
		for _, name := range []string{"shard-0", "shard-0", "shard-1"} {
			fail[name] <- errDatabase
		}
		expect.OK(t, lock.Do(t.Context(), peer, "shard-1", func(context.Context, *lock.Handle) error {
			time.Sleep(5 * time.Millisecond)
			return nil
		}))
		g.expectEven("the search", time.Second, 2, 3)
	})
}

func TestSpread_WorkReturnsNil_NamesStayAndNothingIsLogged(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		g := newGroup(t)
		var first sync.Map
		g.work = func(_ context.Context, m *member, name string) error {
			if was, _ := first.LoadOrStore(name, m); was != m {
				t.Errorf("%s has moved", name)
			}
			time.Sleep(time.Second)
			return nil
		}
		for range 4 {
			g.join(shards(12))
		}
		time.Sleep(2 * time.Minute)
		if terms := g.newTerms(); terms < 12*10 || g.logged("level=") > 0 {
			t.Errorf("%d terms, and the log:\n%s", terms, &g.log)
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
