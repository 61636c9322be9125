package kubernetes

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
)

// bytesPerMinute limits what a Locker writes. The cluster's etcd keeps every version of a Lease
// for five to ten minutes, and the whole cluster becomes read-only at its quota, 2 GiB by default.
const bytesPerMinute = 16 << 20

var errOverBudget = fmt.Errorf("%w: this Locker has used up its %d MiB of Lease writes a minute, a limit that protects the cluster's etcd: "+
	"take locks less often, or with fewer holders each", lock.ErrUnavailable, bytesPerMinute>>20)

// budget is a leaky bucket of written bytes, which holds one minute's worth.
type budget struct {
	mu      sync.Mutex
	emptyAt driver.Instant
}

// spend counts a write. The debt is at most a minute, since renewals may exceed the limit for days.
func (b *budget) spend(bytes int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := driver.Now()
	level := b.level(now) + time.Duration(bytes)*time.Minute/bytesPerMinute
	b.emptyAt = now.Add(min(level, 2*time.Minute))
}

func (b *budget) isSpent() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.level(driver.Now()) >= time.Minute
}

func (b *budget) level(now driver.Instant) time.Duration {
	if b.emptyAt.IsZero() {
		return 0
	}
	return max(b.emptyAt.Left(now), 0)
}

// Do implements [driver.Store]. While the budget is spent it turns new claims away. Holders
// and waiters go on, or they would lose their locks and places. So do Detach, Resume and the
// records of jobs, which do not pass through here: a job that is not recorded runs again.
func (s *store) Do(ctx context.Context, claims []*driver.Claim) {
	if s.leases.budget.isSpent() {
		var known []*driver.Claim
		for _, c := range claims {
			if c.Op == driver.Take && c.Data == nil { // never sent
				c.Answer = driver.Answer{State: driver.Gone, Err: errOverBudget}
			} else {
				known = append(known, c)
			}
		}
		claims = known
	}
	if len(claims) > 0 {
		s.Store.Do(ctx, claims)
	}
}
