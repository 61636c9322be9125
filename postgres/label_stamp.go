package postgres

import (
	"slices"
	"strconv"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/storekit/label"
)

// The server does not show since when a session has held a lock. So a lock that lasts for
// [label.StampAfter] gets one label number, which contains a [label.Stamp] and has an index that no
// label reaches. keepAliveLoop sends it, so no claim waits for that.

const stampIndex = labelIndexes - 1

const _ uint = 4*stampIndex - label.MaxLen // the longest label ends before the stamp

var (
	// lockStamps locks as many of the numbers $2 as fit, and returns how many those are. Stamps stop at a
	// sixteenth of the lock table, which leaves most of labelRoom to the leaders.
	lockStamps = &statement{"il_stamp", lockLabelSQL("(SELECT least(size / 16 - labels, size / 2 - used)::int FROM " + tableUsage + ")")}

	// isStamp is a condition on a row of pg_lock_status().
	isStamp = "objsubid = 2 AND mode = 'ShareLock' AND classid::bigint >> 31 = 1 AND classid::bigint % " +
		strconv.Itoa(labelIndexes) + " = " + strconv.Itoa(stampIndex)
)

func stampNumber(key int64, granted time.Time) int64 {
	return labelTag(key)<<labelTagShift | stampIndex<<32 | int64(label.StampOf(granted))
}

// stampedHeldFor returns how long a session with these label numbers has held the lock key, or 0 if
// it does not show that. Of several readers, the oldest counts.
func stampedHeldFor(key int64, numbers []int64) (heldFor time.Duration) {
	if len(numbers) == 0 {
		return 0
	}
	head := stampNumber(key, time.Time{}) >> 32
	for _, n := range numbers {
		if n>>32 == head {
			heldFor = max(heldFor, label.Stamp(n).HeldFor())
		}
	}
	return heldFor
}

// stampOldLocks sends the stamps that are due, in the background. Each is tried once, since a try
// scans the server's lock table.
func (s *session) stampOldLocks() {
	var due []*claimState
	s.mu.Lock()
	for _, cs := range s.locks {
		for ; cs != nil && len(due) < maxLabelBatch; cs = cs.nextReader {
			if cs.needsStamp && cs.phase == claimHeld && time.Since(cs.granted) >= label.StampAfter {
				cs.needsStamp = false
				due = append(due, cs)
			}
		}
	}
	s.mu.Unlock()
	if len(due) > 0 {
		s.st.bg.Go(func() { s.sendStamps(due) })
	}
}

// sendStamps locks the stamps of those claims that still hold their locks. A failure does not affect
// their locks.
func (s *session) sendStamps(due []*claimState) {
	write := func() bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		due = slices.DeleteFunc(due, func(cs *claimState) bool { return cs.phase != claimHeld })
		var numbers []int64
		for _, cs := range due {
			cs.stamp = stampNumber(cs.key, cs.granted)
			numbers = append(numbers, cs.stamp)
		}
		if len(due) > 0 {
			s.write(lockStamps, array(numbers...))
		}
		return len(due) > 0
	}
	_ = s.submit(s.st.life, len(due)*numberSize, write, func(s *session, x *exchange) {
		if x.err != nil && !isUnusable(x.err) { // they may be locked
			return
		}
		locked, _ := strconv.Atoi(x.valueOf(lockStamps))
		s.mu.Lock()
		defer s.mu.Unlock()
		for _, cs := range due[min(locked, len(due)):] {
			cs.stamp = 0
		}
	})
}

// heldAtSend returns driver.Answer.HeldFor for a holder that got its lock at granted, which may be zero.
func heldAtSend(c *driver.Claim, granted time.Time) time.Duration {
	if granted.IsZero() {
		return 0
	}
	return max(c.Sent.Wall().Sub(granted), 0)
}
