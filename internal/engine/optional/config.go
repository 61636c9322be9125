package optional

import (
	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/engine/bridge"
)

var configs = bridge.Private.(interface {
	NeedsOf(c lock.Config) (func(lock.Locker) error, error)
})

// NeedsOf divides the checks of [lock.Config.Open] for a caller that opens the stores itself. c has
// one entry. err has the mistakes that show without a connection, and check returns the needs that
// a Locker from lock.New, lock.Open or OpenBoth does not meet.
func NeedsOf(c lock.Config) (check func(lock.Locker) error, err error) { return configs.NeedsOf(c) }
