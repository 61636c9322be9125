package postgres

import (
	"context"
	"encoding/binary"
	"slices"
	"strconv"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/storekit/label"
)

// A leader's session shows its [label] in pg_locks, which every user may read: as a shared
// advisory lock of two numbers for every four bytes. application_name would not do: it has 63
// bytes of ASCII, belongs to the user, and all locks of the session share it.

var (
	// lockLabel never calls the first function. It names it so that it fails, and takes nothing, if
	// unlockLabel would: that is part of a release, whose failure ends the session.
	lockLabel = &statement{"il_label", "SELECT CASE WHEN n IS NULL THEN pg_advisory_unlock_shared" + labelPair +
		" ELSE pg_try_advisory_lock_shared" + labelPair + " END FROM unnest($2::bigint[]) AS n" + sessionGuard}

	// unlockLabel returns no rows.
	unlockLabel = &statement{"il_unlabel", "SELECT 1 FROM unnest($1::bigint[]) AS n WHERE pg_advisory_unlock_shared" + labelPair + " IS NULL"}
)

const (
	labelPair = "((n >> 32)::int, (n << 32 >> 32)::int)"
	// The pair as one number is a tag of the lock, then an index of 7 bits, then the four bytes.
	labelTagShift = 39
	labelIndexes  = 1 << (labelTagShift - 32)
)

const _ uint = 4*labelIndexes - label.MaxLen // the longest label fits

// labelTag is negative, unlike liveness keys and the numbers that other programs usually choose.
func labelTag(key int64) int64 {
	return (deriveKey("interlock label\x00", key) | -1<<63) >> labelTagShift
}

func labelNumbers(key int64, c *driver.Claim) (numbers []int64) {
	for chunk := range slices.Chunk(label.Encode(strconv.FormatInt(key, 10), c), 4) {
		var data [4]byte
		copy(data[:], chunk)
		numbers = append(numbers, labelTag(key)<<labelTagShift|int64(len(numbers))<<32|int64(binary.BigEndian.Uint32(data[:])))
	}
	return numbers
}

// decodeLabel completes the entry of a lock from the label numbers of its session.
func decodeLabel(key int64, numbers []int64, e *driver.Entry) {
	if len(numbers) == 0 {
		return
	}
	var b [4 * labelIndexes]byte
	tag := labelTag(key)
	for _, n := range numbers {
		if n>>labelTagShift == tag {
			binary.BigEndian.PutUint32(b[4*(n>>32&(labelIndexes-1)):], uint32(n))
		}
	}
	label.Decode(strconv.FormatInt(key, 10), b[:], e)
}

// publishLabel shows the label of a granted claim that asks for it. A failure does not affect the
// lock. If ctx ends before the session's turn comes, the next renewal publishes it.
func (s *session) publishLabel(ctx context.Context, c *driver.Claim) {
	if !c.Publish || c.Others > 0 || c.State != driver.Granted {
		return
	}
	cs := c.Data.(*claimState)
	if cs.published.Load() || s.enter(ctx) != nil {
		return
	}
	numbers := labelNumbers(cs.key, c)
	s.mu.Lock()
	due := cs.held && !cs.published.Swap(true)
	if due {
		s.alone, s.quota = false, s.quota-len(numbers)
	}
	s.mu.Unlock()
	if !due {
		s.leave()
		return
	}
	cs.label = array(numbers...)
	s.write(lockLabel, cs.label)
	_ = s.run(ctx, func(_ *session, err error) {
		if isUnusable(err) {
			cs.label = ""
		}
	})
}

// writeUnlockLabels follows the statements that unlock for states, so that no reader sees a
// resigning leader without its label.
func (s *session) writeUnlockLabels(states []*claimState) {
	guarded := s.out.guarded
	for _, cs := range states {
		if cs.label != "" && cs.op <= opHandOff {
			s.write(unlockLabel, cs.label)
		}
	}
	s.out.guarded = guarded
}
