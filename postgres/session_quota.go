package postgres

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/contract"
)

const (
	// initialQuota is how many locks a new session may take before it checks the server's lock table.
	initialQuota = 4
	// quotaMaxAge is how long a session relies on a check of the lock table. After that, other clients
	// may have used the entries that the session has freed.
	quotaMaxAge = 100 * time.Millisecond
)

// reserveQuota returns an error unless the session may take n more locks. If its quota is too small,
// it gets a new quota from the free space in the server's lock table.
func (s *session) reserveQuota(ctx context.Context, n int) error {
	s.mu.Lock()
	if s.quota > s.maxQuota && !isRecent(s.quotaChecked, quotaMaxAge) {
		s.quota = s.maxQuota
	}
	enough := n == 0 || s.quota >= n
	s.mu.Unlock()
	if enough {
		return nil
	}
	answer, err := s.value(ctx, lockQuota, strconv.Itoa(n))
	if err != nil {
		return err
	}
	var quota, capacity int
	if _, err := fmt.Sscan(answer, &quota, &capacity); err != nil {
		return errors.Join(errLockTableFull, err)
	}
	if quota < n {
		return &contract.FullError{Capacity: capacity, Err: errLockTableFull, Remedy: "raise max_locks_per_transaction"}
	}
	s.mu.Lock()
	s.quota = quota
	s.quotaChecked = driver.Now()
	s.mu.Unlock()
	return nil
}
