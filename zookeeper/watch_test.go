package zookeeper

import (
	"context"
	"errors"
	"sync"
	"testing"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/harness/testserver"
)

// follow watches a lock, and inspects it only when a change is reported. last returns its first
// entry as of then, with the ID "none" if there is none.
func follow(t *testing.T, st *store, name string) (last func() driver.Entry, stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	changed := make(chan struct{}, 1)
	var wg sync.WaitGroup
	wg.Go(func() {
		for ctx.Err() == nil { // an error only means that it must be called again
			_ = st.Watch(ctx, name, func() {
				select {
				case changed <- struct{}{}:
				default:
				}
			})
		}
	})
	var seen driver.Entry
	var due bool
	last = func() driver.Entry {
		select {
		case <-changed:
			due = true
		default:
		}
		if due {
			entries, err := st.Inspect(ctx, name)
			if due = err != nil; !due {
				seen = append(entries, driver.Entry{ID: "none"})[0]
			}
		}
		return seen
	}
	stop = func() { cancel(); wg.Wait() }
	t.Cleanup(stop)
	return last, stop
}

func TestWatch_EachKindOfChange(t *testing.T) {
	t.Parallel()
	z, ctx := testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{Own: true}), t.Context()
	proxy := proxyTo(t, z)
	st, follower := storeOn(t, z.Addrs(), options(z)), storeOn(t, []string{proxy.Addr()}, options(z))
	last, stop := follow(t, follower, "n")
	await := func(what, id string, waits, lost bool) {
		t.Helper()
		within(t, waitLimit, what, func() bool { e := last(); return e.ID == id && e.Waits == waits && e.Lost == lost })
	}
	await("no queue", "none", false, false)
	first := taken(t, st, "n")
	await("a new queue", first.ID, false, false)

	second := waiting(st, "n")
	if err := second.Take(ctx); second.State != driver.Queued {
		t.Fatalf("the second claim: %v", err)
	}
	stateOf(second).evictDeadWaiter(ctx) // marks its node as waiting
	must(t, first.Free(ctx))
	await("a waiter whose turn has come", second.ID, true, false)
	must(t, second.Take(ctx))
	await("the waiter takes its turn", second.ID, false, false)

	must(t, st.Revoke(ctx, driver.Entry{Name: "n", ID: second.ID}))
	await("Break", second.ID, false, true)

	proxy.Cut()
	must(t, second.Free(ctx))
	third := taken(t, st, "n")
	await("a new holder during a reconnect", third.ID, false, false)
	stop()
	within(t, waitLimit, "no watch is left on a queue", func() bool { return watches(t, z) == 0 })

	short, cancel := context.WithTimeout(ctx, waitLimit)
	defer cancel()
	if err := follower.Watch(short, "missing", cancel); !errors.Is(err, context.Canceled) {
		t.Errorf("Watch: %v", err)
	}
	within(t, waitLimit, "no watch is left on a missing node", func() bool { return watches(t, z) == 0 })
}
