package postgres

import (
	"fmt"
	"strconv"

	"github.com/interlock-go/lock/internal/contract"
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

// writeReservation writes reserveEntries if the tries that were just planned have used more than the
// quota that the session had before. s.mu is held.
func (s *session) writeReservation(before int) {
	if entries := before - s.quota; entries > 0 && s.quota < 0 {
		s.write(reserveEntries, strconv.Itoa(entries))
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
	return min(left, s.maxQuota/2), nil
}
