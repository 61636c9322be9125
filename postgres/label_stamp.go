package postgres

import (
	"slices"
	"strconv"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/storekit/errclass"
	"github.com/interlock-go/lock/internal/storekit/label"
	"github.com/interlock-go/lock/postgres/internal/pgkeys"
	"github.com/interlock-go/lock/postgres/internal/pgsession"
)

// The server does not show since when a session has held a lock. So a lock that lasts for
// [label.StampAfter] gets one label number, which contains a [label.Stamp] and has an index that no
// label reaches. OnTick sends it, so no claim waits for that.

// lockStamps locks as many of the numbers $2 as fit, and returns how many those are. Stamps stop at a
// sixteenth of the lock table, which leaves most of labelRoom to the leaders.
var lockStamps = pgsession.Guarded("il_stamp", lockLabelSQL("(SELECT least(size / 16 - labels, size / 2 - used)::int FROM "+tableUsage+")"))

// stampOldLocks sends the stamps that are due, in the background. Each is tried once, since a try
// scans the server's lock table.
func (s *session) stampOldLocks() {
	var due []*claimState
	s.Mu.Lock()
	for _, cs := range s.locks {
		for ; cs != nil && len(due) < maxLabelBatch; cs = cs.nextReader {
			if cs.needsStamp && cs.phase == claimHeld && time.Since(cs.granted) >= label.StampAfter {
				cs.needsStamp = false
				due = append(due, cs)
			}
		}
	}
	s.Mu.Unlock()
	if len(due) > 0 {
		s.st.bg.Go(func() { s.sendStamps(due) })
	}
}

// sendStamps locks the stamps of those claims that still hold their locks. A failure does not affect
// their locks.
func (s *session) sendStamps(due []*claimState) {
	onReply := func(r *pgsession.Reply) {
		if r.Err != nil && !errclass.UnusableInPostgres(r.Err) { // they may be locked
			return
		}
		locked, _ := strconv.Atoi(r.ValueOf(lockStamps))
		s.Mu.Lock()
		defer s.Mu.Unlock()
		for _, cs := range due[min(locked, len(due)):] {
			cs.stamp = 0
		}
	}
	_ = s.Submit(s.st.life, len(due), func() func(*pgsession.Reply) {
		s.Mu.Lock()
		defer s.Mu.Unlock()
		due = slices.DeleteFunc(due, func(cs *claimState) bool { return cs.phase != claimHeld })
		if len(due) == 0 {
			return nil
		}
		var numbers []int64
		for _, cs := range due {
			cs.stamp = pgkeys.Stamp(cs.key, cs.granted)
			numbers = append(numbers, cs.stamp)
		}
		s.Write(lockStamps, numbers)
		return onReply
	})
}

// heldAtSend returns driver.Answer.HeldFor for a holder that got its lock at granted, which may be zero.
func heldAtSend(c *driver.Claim, granted time.Time) time.Duration {
	if granted.IsZero() {
		return 0
	}
	return max(c.Sent.Wall().Sub(granted), 0)
}
