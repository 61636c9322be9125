package pair

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/contract"
	"github.com/interlock-go/lock/internal/engine/fault"
)

// Instances exchange their two sides one by one, and may change back. To keep tokens growing
// meanwhile, all switch to the new store's tokens together:
//
//   - A pair whose first side has far higher tokens than the second issues those. Before it does,
//     it sets the move's record.
//   - A pair whose first side has far lower tokens reads that record under the lock. Once the
//     record is set, it does the same with the second side's tokens.
//   - Any other pair issues the first side's tokens.

const (
	// minTokenGap is the distance from which two tokens are far apart: 11 days, if they count microseconds.
	minTokenGap = 1_000_000_000_000

	// recordInterval is how often a busy pair sets the record again, since a store may lose it.
	recordInterval = 10 * time.Second
)

// MoveRecord returns the name of the record that says when a pair last issued the tokens of the
// backend to. The base tells one move from the next. Hosts may spell their URLs differently, so
// those are not part of the name.
func MoveRecord(from, to string, base int64) string {
	return fmt.Sprintf("interlock:move:%s:%s:%d", from, to, base)
}

// tokenSwitch is what a pair remembers of the move's record.
type tokenSwitch struct {
	recorded      [2]atomic.Int64 // for each side's tokens: the value that this pair last set, or 0
	switchLogged  sync.Once
	refusalLogged sync.Once
}

// token returns the token of a claim that has both locks, or 0. The locks must be confirmed
// afterwards: had they ended before the record was set, a later holder could have a low token.
func (s *Store) token(ctx context.Context, c *driver.Claim, ls *locks) (int64, error) {
	if s.guarantees.Fencing == driver.FencingNone {
		return 0, nil
	}
	first := tokenOf(ls.handles[0])
	high, i := s.farHigher(first, tokenOf(ls.handles[1]))
	if high == 0 || c.Owner == copyOwner || c.Owner == contract.ProbeOwner {
		return first, nil
	}
	if i == 1 {
		if switched, err := s.hasSwitched(ctx); !switched {
			return first, err
		}
		s.tokens.switchLogged.Do(s.logSwitch)
	}
	// A reader sets the record too. Its writer may have failed halfway, so that others do not see it.
	return high, s.recordSwitch(ctx, i)
}

// farHigher takes a token of each side, and returns the one that is far above the other, or 0.
func (s *Store) farHigher(first, second int64) (token int64, side int) {
	if first == 0 || second == 0 || !s.guarantees.Records {
		return 0, 0
	}
	second += s.tokenBases[1] - s.tokenBases[0]
	switch {
	case first-second >= minTokenGap:
		return first, 0
	case second-first >= minTokenGap:
		return second, 1
	}
	return 0, 0
}

// hasSwitched reports whether some pair may have issued the second side's tokens.
func (s *Store) hasSwitched(ctx context.Context) (bool, error) {
	if s.tokens.recorded[1].Load() > 0 {
		return true, nil
	}
	records, errs := s.readRecords(ctx, s.moveRecord(1))
	if err := s.outageOf(errs); err != nil {
		return false, err
	}
	return max(records[0], records[1]) > 0, nil
}

// recordSwitch sets the record for the tokens of side i, unless this pair has just done so.
func (s *Store) recordSwitch(ctx context.Context, i int) error {
	now := max(time.Now().Truncate(recordInterval).UnixMilli(), 1)
	if s.tokens.recorded[i].Load() == now {
		return nil
	}
	err := s.outageOf(s.raiseRecords(ctx, s.moveRecord(i), now))
	if err == nil {
		s.tokens.recorded[i].Store(now)
	}
	return err
}

// outageOf returns an outage among errs. A store that refuses the record counts as one that keeps
// none, since a login needs no rights to records in order to lock.
func (s *Store) outageOf(errs [2]error) error {
	for _, err := range errs {
		if fault.IsOutage(err) {
			return err
		}
		if err != nil {
			s.tokens.refusalLogged.Do(func() {
				s.outer.Log(slog.LevelWarn, "a store refuses the record of the move: unless the other keeps it, fenced writes can fail in step 2", "err", err)
			})
		}
	}
	return nil
}

func (s *Store) logSwitch() {
	if s.tokenBase(1) > s.tokenBase(0) {
		s.outer.Log(slog.LevelInfo, "fencing tokens come from the second store, because step 2 of the move has begun")
		return
	}
	s.outer.Log(slog.LevelWarn, "fencing tokens come from the second store, because those of the first are too low: "+
		"if anything checks them, the first needs a token_base before it is used alone (see docs/migrating.md)")
}

func (s *Store) moveRecord(i int) string {
	return MoveRecord(s.sides[1-i].guarantees.Backend, s.sides[i].guarantees.Backend, s.tokenBase(i))
}

func (s *Store) tokenBase(i int) int64 { return s.sides[i].tokenBase + s.tokenBases[i] }
