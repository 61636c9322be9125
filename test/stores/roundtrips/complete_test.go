package roundtrips

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/ulid"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// beyondAPage is more than any store reads at a time.
const beyondAPage = 1100

// Redlock reads its queues as Redis does.
func TestInspect_LongQueue_HasEveryClaim(t *testing.T) { checkLongQueue(t, "redis") }

// Here each new claim reads the queue. On the other stores, a waiter needs a connection, or the queue
// has fewer places.
func TestInspect_LongQueue_HasEveryClaim_Long(t *testing.T) { checkLongQueue(t, "etcd", "zookeeper") }

func checkLongQueue(t *testing.T, setups ...string) {
	for _, setup := range setups {
		t.Run(setup, func(t *testing.T) {
			t.Parallel()
			s := deploy(t, setup, nil)
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			defer cancel()
			store, err := expect.Open(ctx, s.URL) // a Locker's callers would share one place in the queue
			expect.OK(t, err)
			defer store.Close()
			claims := make([]*expect.Claim, beyondAPage)
			for i := range claims {
				c := expect.NewClaim(store, "n")
				c.ID, c.Queue, c.TTL = ulid.New(), true, 30*time.Second
				claims[i] = c
			}
			expect.Within(t, 30*time.Second, "Inspect returns every claim", func() bool {
				takeOrQueue(ctx, t, claims) // on Redis, a waiter that does not ask again loses its place
				all, err := lock.Inspect(ctx, s.locker, "n")
				expect.OK(t, err)
				if len(all) != len(claims) {
					t.Logf("%d of %d claims", len(all), len(claims))
				}
				return len(all) == len(claims) && !all[0].Waits && all[1].Waits
			})
		})
	}
}

func takeOrQueue(ctx context.Context, t *testing.T, claims []*expect.Claim) {
	var workers sync.WaitGroup
	for part := range slices.Chunk(claims, 50) {
		workers.Go(func() {
			for _, c := range part {
				if err := c.Take(ctx); err != nil && c.State != driver.Queued {
					t.Error(err)
				}
			}
		})
	}
	workers.Wait()
}

func TestList_ManyLocks_HasEveryHolder_Long(t *testing.T) {
	for _, setup := range append([]string{"file"}, setups...) {
		t.Run(setup, func(t *testing.T) {
			t.Parallel()
			deploy(t, setup, nil).hold(t, load{name: plainLocks, option: lock.Slots(1)}, beyondAPage, func(h *held) {
				found := 0
				for _, err := range lock.List(expect.Context(t), h.locker, h.prefix) {
					expect.OK(t, err)
					found++
				}
				if found != beyondAPage {
					t.Errorf("got %d holders, want %d", found, beyondAPage)
				}
			})
		})
	}
}
