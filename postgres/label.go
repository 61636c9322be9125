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

// publishLabels shows the labels of the granted claims that ask for one. A failure does not affect
// their locks. What is not sent now is sent with the next renewal.
func (s *session) publishLabels(ctx context.Context, claims []*driver.Claim) {
	labels, entries := s.unpublishedLabels(claims)
	if len(labels) == 0 || len(labels) > 1 && s.reserveQuota(ctx, entries) != nil { // one label cannot fill the lock table
		return
	}
	var sent []*claimState
	write := func() bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		var numbers []int64
		for cs, own := range labels {
			if cs.phase == claimHeld && !cs.published {
				cs.published = true
				cs.setLabel(own)
				sent, numbers = append(sent, cs), append(numbers, own...)
			}
		}
		if len(sent) > 0 {
			s.write(lockLabel, array(numbers...))
		}
		return len(sent) > 0
	}
	_ = s.submit(ctx, entries*numberSize, write, func(s *session, x *exchange) {
		if isUnusable(x.err) {
			s.mu.Lock()
			defer s.mu.Unlock()
			for _, cs := range sent {
				cs.setLabel(nil)
			}
		}
	})
}

// unpublishedLabels returns the numbers of the labels that are due, and how many they are.
func (s *session) unpublishedLabels(claims []*driver.Claim) (labels map[*claimState][]int64, entries int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range claims {
		if !c.Publish || c.Others > 0 || c.Op == driver.Free || c.State != driver.Granted {
			continue
		}
		if cs := c.Data.(*claimState); !cs.published {
			if labels == nil {
				labels = make(map[*claimState][]int64)
			}
			labels[cs] = labelNumbers(cs.key, c)
			entries += len(labels[cs])
		}
	}
	return labels, entries
}

// setLabel also charges the numbers to the session's quota. s.mu is held.
func (cs *claimState) setLabel(numbers []int64) {
	cs.s.quota += len(cs.label) - len(numbers)
	cs.label = numbers
}

// writeUnlockLabels follows the statements that unlock for states, so that no reader sees a
// resigning leader without its label. s.mu is held.
func (s *session) writeUnlockLabels(states []*claimState) {
	var numbers []int64
	for _, cs := range states {
		numbers = append(numbers, cs.label...)
	}
	if len(numbers) > 0 {
		s.write(unlockLabel, array(numbers...))
	}
}
