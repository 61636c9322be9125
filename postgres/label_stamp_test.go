package postgres

import (
	"testing"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/postgres/internal/pgkeys"
)

// notStamp ends a condition on pg_locks, so that a count does not depend on the age of the locks.
var notStamp = " AND NOT (" + pgkeys.IsStampSQL + ")"

func TestStamp_ManyOldLocks_FillASixteenthUntilReleased(t *testing.T) {
	t.Parallel()
	const room = 10 * 40 / 16
	server := own(t, "max_locks_per_transaction=10", "max_connections=40")
	admin, st := poolOf(t, server.URL()), storeOn(t, server.URL(), Options{})
	stamps := func() (n int) {
		must(t, admin.QueryRow(t.Context(), "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND "+pgkeys.IsStampSQL).Scan(&n))
		return n
	}
	claims := batchOf(st, 2*room, func(*driver.Claim) {})
	doAll(t, st, driver.Take, claims, driver.Granted)
	within(t, time.Minute, "the stamps to fill their room", func() bool { return stamps() >= room })
	if n := stamps(); n != room {
		t.Errorf("stamps take %d entries of 400, want %d", n, room)
	}
	doAll(t, st, driver.Free, claims, driver.Gone)
	if n := stamps(); n > 0 {
		t.Errorf("%d stamps are left", n)
	}
}
