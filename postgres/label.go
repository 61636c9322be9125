package postgres

import (
	"context"
	"strconv"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/contract"
	"github.com/interlock-go/lock/internal/storekit/errclass"
	"github.com/interlock-go/lock/postgres/internal/pgkeys"
	"github.com/interlock-go/lock/postgres/internal/pgsession"
)

// A leader's session shows its label in pg_locks, which every user may read: as a shared
// advisory lock of two numbers for every four bytes. application_name would not do: it has 63
// bytes of ASCII, belongs to the user, and all locks of the session share it.

const (
	labelPair = "((n >> 32)::int, (n << 32 >> 32)::int)"

	// labelRoom is how many more entries labels may take. They may fill a quarter of the table, but
	// add nothing once the table is half full.
	labelRoom = "(SELECT least(size / 4 - labels, size / 2 - used) FROM " + tableUsage + ")"

	// maxLabelBatch limits the numbers in one statement. Sessions that publish at the same moment all
	// see the same free space, so each may exceed labelRoom by this many entries.
	maxLabelBatch = 2 * pgkeys.MaxLabel
)

var (
	// lockLabel locks the numbers $2 of as many whole labels as fit into the lock table, and returns how
	// many numbers it has locked. $3 lists the position in $2 at which each label ends.
	lockLabel = pgsession.Guarded("il_label", lockLabelSQL("(SELECT max(e) FROM unnest($3::int[]) AS e WHERE e <= "+labelRoom+")"))

	// unlockLabel unlocks the numbers $1. It returns no rows.
	unlockLabel = pgsession.Unguarded("il_unlabel", "SELECT 1 FROM unnest($1::bigint[]) AS n WHERE pg_advisory_unlock_shared"+labelPair+" IS NULL")
)

// lockLabelSQL returns a statement that locks the first count numbers of $2, and returns how many it has locked.
//
// It names pg_advisory_unlock_shared without calling it, so that it fails and locks nothing if that
// function is revoked. Otherwise unlockLabel would fail during a release, which ends the session.
func lockLabelSQL(count string) string {
	return "SELECT (SELECT count(CASE WHEN n IS NULL THEN pg_advisory_unlock_shared" + labelPair +
		" ELSE pg_try_advisory_lock_shared" + labelPair + " END) FROM unnest(($2::bigint[])[1:" + count + "]) AS n)"
}

// publishLabels shows the labels of the granted claims that ask for one. A failure does not affect
// their locks. A label that is not sent now, or does not fit, is sent with the next renewal.
func (s *session) publishLabels(ctx context.Context, claims []*driver.Claim) {
	for {
		labels, entries := s.unpublishedLabels(claims)
		if len(labels) == 0 || !s.sendLabels(ctx, labels, entries) {
			return
		}
	}
}

// sendLabels locks the numbers of labels in one statement, and reports whether all of them were locked.
func (s *session) sendLabels(ctx context.Context, labels map[*claimState][]int64, entries int) bool {
	var sent []*claimState
	var numbers, ends []int64
	var locked int
	onReply := func(r *pgsession.Reply) {
		locked, _ = strconv.Atoi(r.ValueOf(lockLabel)) // there is no row after an error
		s.Mu.Lock()
		defer s.Mu.Unlock()
		for i, cs := range sent {
			switch {
			case errclass.UnusableInPostgres(r.Err): // a retry would fail too
				cs.label = nil
			case r.Err == nil && ends[i] > int64(locked): // the label did not fit
				cs.published = false
				cs.label = nil
			}
		}
	}
	err := s.Submit(ctx, entries+len(labels), func() func(*pgsession.Reply) {
		s.Mu.Lock()
		defer s.Mu.Unlock()
		for cs, own := range labels {
			if cs.needsLabel() {
				cs.published = true
				cs.label = own
				sent = append(sent, cs)
				numbers = append(numbers, own...)
				ends = append(ends, int64(len(numbers)))
			}
		}
		if len(sent) == 0 {
			return nil
		}
		s.Write(lockLabel, numbers, ends)
		return onReply
	})
	return err == nil && locked == len(numbers)
}

// unpublishedLabels returns the next batch of labels to publish, and how many lock table entries it needs.
func (s *session) unpublishedLabels(claims []*driver.Claim) (labels map[*claimState][]int64, entries int) {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	for _, c := range claims {
		wantsLabel := c.Publish && c.Others == 0
		holds := c.Op != driver.Free && c.State == driver.Granted
		if !wantsLabel || !holds {
			continue
		}
		if cs := c.Data.(*claimState); cs.needsLabel() {
			numbers := pgkeys.Label(cs.key, c)
			if entries+len(numbers) > maxLabelBatch {
				break
			}
			if labels == nil {
				labels = make(map[*claimState][]int64)
			}
			labels[cs] = numbers
			entries += len(numbers)
		}
	}
	return labels, entries
}

// needsLabel reports whether the claim holds its lock and has not published a label. s.Mu is held.
func (cs *claimState) needsLabel() bool { return cs.phase == claimHeld && !cs.published }

var _ contract.LabelReporter = (*claimState)(nil)

// IsLabelMissing implements [contract.LabelReporter].
func (cs *claimState) IsLabelMissing(c *driver.Claim) bool {
	cs.s.Mu.Lock()
	defer cs.s.Mu.Unlock()
	return c.Publish && cs.phase == claimHeld && cs.label == nil
}

// writeUnlockLabels writes the statement that removes the labels and stamps of states. It must follow their
// unlock statements, so that Inspect never sees a resigning leader without its label. s.Mu is held.
func (s *session) writeUnlockLabels(states []*claimState) {
	var numbers []int64
	for _, cs := range states {
		numbers = append(numbers, cs.label...)
		if cs.stamp != 0 {
			numbers = append(numbers, cs.stamp)
		}
	}
	if len(numbers) > 0 {
		s.Write(unlockLabel, numbers)
	}
}
