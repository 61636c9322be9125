package postgres

import (
	"fmt"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/contract"
	"github.com/interlock-go/lock/postgres/internal/pgkeys"
	"github.com/interlock-go/lock/postgres/internal/pgserver"
	"github.com/interlock-go/lock/postgres/internal/pgsession"
)

// All clients share the server's lock table, and their statements fail if it is full. So Lockers use
// at most half of it:
//
//  1. A session may take a few locks without a check: its quota. A release adds to it, up to maxQuota.
//  2. A batch that needs more begins with reserveEntries, and takes no lock if that fails.
//  3. reserveEntries shows the reservation to other sessions before it counts theirs, and the
//     reservation ends with the batch's transaction. So two batches never count on the same entries.

// initialQuota is how many locks a new session may take before it checks the server's lock table.
const initialQuota = 4

// maxQuota returns the most locks that a session may take without a check.
func (s *session) maxQuota() int { return s.Server.MaxLocks / 2 }

var errLockTableFull = fmt.Errorf("%w: the server's shared lock table is half full", driver.ErrUnavailable)

const (
	// reservationKey is the first number of a reservation's lock. The second is its number of entries.
	reservationKey = "1768714870"

	// tableUsage is one row of entry counts: in total, in use, reserved, and used by labels.
	tableUsage = `(SELECT current_setting('max_locks_per_transaction')::int * (current_setting('max_connections')::int + current_setting('max_prepared_transactions')::int) AS size,
		count(*) AS used, coalesce(sum(l.objid::bigint) FILTER (WHERE l.objsubid = 2 AND l.mode = 'ShareLock' AND l.classid = ` + reservationKey + `), 0) AS reserved,
		count(*) FILTER (WHERE l.locktype = 'advisory' AND ` + pgkeys.IsLabelSQL + `) AS labels FROM ` + pgserver.LockTableSQL + `) u`

	// tableIsFull is true in a transaction whose reserveEntries has failed.
	tableIsFull = "left(current_setting('interlock.left', true), 1) = '-'"
)

// reserveEntries reserves $2 entries of the lock table. It returns how many are left after that, and
// how many all Lockers may hold. Labels count only beyond their own quarter of the table.
var reserveEntries = pgsession.Guarded("il_reserve", "SELECT CASE WHEN pg_try_advisory_xact_lock_shared("+reservationKey+", $2::int) IS NOT NULL THEN ("+
	"SELECT set_config('interlock.left', (size / 2 - used - reserved + least(labels, size / 4))::text, true) || ' ' || size / 2 FROM "+tableUsage+") END")

// writeReservation writes reserveEntries if the tries that were just planned have used more than the
// quota that the session had before. s.Mu is held.
func (s *session) writeReservation(before int) {
	if entries := before - s.quota; entries > 0 && s.quota < 0 {
		s.Write(reserveEntries, int64(entries))
		s.quota = before
	}
}

// parseReservation returns the session's new quota from the answer of reserveEntries, and an error
// if the batch did not fit.
func (s *session) parseReservation(answer string) (quota int, err error) {
	var left, capacity int
	if _, err := fmt.Sscan(answer, &left, &capacity); err != nil {
		return 0, fmt.Errorf("unexpected reply %q: %w", answer, err)
	}
	if left < 0 {
		return 0, &contract.FullError{Capacity: capacity, Err: errLockTableFull, Remedy: "raise max_locks_per_transaction"}
	}
	return min(left, s.maxQuota()/2), nil
}
