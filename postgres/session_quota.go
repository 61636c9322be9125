package postgres

import (
	"context"
	"errors"
	"strconv"
	"time"

	"github.com/interlock-go/lock/driver"
)

const (
	// initialQuota is how many locks a new session may take before it checks the server's lock table.
	initialQuota = 4
	// quotaMaxAge is how long a session relies on a check of the lock table. After that, others may
	// have used the entries that it has freed.
	quotaMaxAge = 100 * time.Millisecond
)

// reserveQuota checks whether the server's lock table has room for n entries, if the session
// has used up its last share.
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
	left, err := s.value(ctx, lockQuota, strconv.Itoa(n))
	if err != nil {
		return err
	}
	more, err := strconv.Atoi(left)
	if err != nil || more < n {
		return errors.Join(errLockTableFull, err)
	}
	s.mu.Lock()
	s.quota, s.quotaChecked = more, driver.Now()
	s.mu.Unlock()
	return nil
}
