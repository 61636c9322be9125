package optional

import (
	"context"

	"github.com/interlock-go/lock"
)

// members has the functions of package lock for leader.Spread. See unexported.
var members = lock.NoRenew().(interface {
	Membership() lock.Option
	HolderIDs(ctx context.Context, l lock.Locker, name string) ([]string, error)
})

// Membership returns the Option for a lock that guards no work, and only shows that its holder is
// alive. It undoes all earlier options and defaults except the TTL, the grace period and the owner.
func Membership() lock.Option { return members.Membership() }

// HolderIDs returns one ID for each holder of a lock, in order, or the error of [lock.Inspect].
func HolderIDs(ctx context.Context, l lock.Locker, name string) ([]string, error) {
	return members.HolderIDs(ctx, l, name)
}
