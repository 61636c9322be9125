package label

import (
	"time"

	"github.com/interlock-go/lock/internal/storekit"
)

// StampAfter is how long a lock is held before its session shows a [Stamp]. Most locks are released
// sooner, and save the statement.
const StampAfter = time.Second

const stampUnit = 100 * time.Millisecond

// Stamp is the time of a grant by the holder's clock, in tenths of a second. It wraps around
// after 13 years.
type Stamp uint32

// StampOf returns the Stamp of a time.
func StampOf(t time.Time) Stamp { return Stamp(t.UnixMilli() / stampUnit.Milliseconds()) }

// HeldFor returns driver.Entry.HeldFor of a holder that shows s.
func (s Stamp) HeldFor() time.Duration {
	return storekit.HeldFor(time.Duration(int32(StampOf(time.Now())-s)) * stampUnit)
}
