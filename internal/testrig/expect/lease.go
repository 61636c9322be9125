package expect

import (
	"fmt"
	"slices"
	"time"

	"github.com/interlock-go/lock/internal/stores/lease"
)

// LiveEntries describes the entries of a lease record that have not expired. The store
// must run on this machine's clock.
func LiveEntries(data string) ([]string, error) {
	record, err := lease.Decode(data)
	var live []string
	for _, e := range slices.Concat(record.Holders, record.Waiters) {
		if e.Until > time.Now().UnixMilli() {
			live = append(live, fmt.Sprintf("%+v", e))
		}
	}
	return live, err
}
