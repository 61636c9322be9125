package torture

import (
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/storekit/slot"
)

// deed is a hold or an addition. If a history is possible, it stays possible with some of
// its deeds left out. So deeds without an answer may be missing, a long history can be
// judged in pieces, and an impossible one can be cut down to the few deeds that show why.
type deed interface {
	span() (from, to moment)
	rank() int64 // the token, or the number
	operations() []porcupine.Operation
}

// The inputs of the model's operations.
type (
	takes struct{ *hold }
	ends  struct{ *hold }
	adds  struct{ *addition }
)

// A grant counts from the moment when its holder learned of it, since nobody trusts it
// before. Its end may be at any time between the last trust and the return of Release.
func (a *hold) operations() []porcupine.Operation {
	_, to := a.span()
	return []porcupine.Operation{
		{ClientId: a.caller, Input: takes{a}, Call: int64(a.got), Return: int64(a.got)},
		{ClientId: a.caller, Input: ends{a}, Call: int64(a.trust), Return: int64(to)},
	}
}

func (a *hold) rank() int64 { return a.token }

func (a *hold) span() (from, to moment) {
	if a.over == 0 {
		return a.got, math.MaxInt64
	}
	return a.got, max(a.trust, a.over)
}

func (a *addition) operations() []porcupine.Operation {
	return []porcupine.Operation{{ClientId: a.caller, Input: adds{a}, Call: int64(a.from), Return: int64(a.to)}}
}

func (a *addition) rank() int64             { return a.value }
func (a *addition) span() (from, to moment) { return a.from, a.to }

// state is the state of one lock, or of one number.
type state struct {
	holders []*hold
	token   int64 // the highest so far
	value   int64 // of the number
}

// perfect is the model of a lock without faults, and of a number that loses no update.
var perfect = porcupine.Model{
	Init: func() any { return state{} },
	Step: func(s, input, _ any) (bool, any) {
		now := s.(state)
		switch do := input.(type) {
		case takes:
			holders := append(slices.Clone(now.holders), do.hold)
			if do.token != 0 && do.token <= now.token || Together(holders) != "" {
				return false, now
			}
			return true, state{holders, max(now.token, do.token), 0}
		case ends:
			i := slices.Index(now.holders, do.hold)
			if i < 0 {
				return false, now
			}
			return true, state{slices.Delete(slices.Clone(now.holders), i, i+1), now.token, 0}
		case adds:
			return do.value >= now.value, state{value: do.value + 1}
		}
		return false, now
	},
	Equal: func(a, b any) bool {
		x, y := a.(state), b.(state)
		return x.token == y.token && x.value == y.value && len(x.holders) == len(y.holders) &&
			!slices.ContainsFunc(x.holders, func(h *hold) bool { return !slices.Contains(y.holders, h) })
	},
}

// Holder is a holder of a lock.
type Holder interface {
	// Has returns how many others may have the lock too (see driver.Claim), and the number
	// of the holder's slot, if the lock has several.
	Has() (others, number int)
}

// Together returns why these holders may not all have one lock at once, or "" if they
// may. It is the rule for every kind of lock; the simulators use it too.
func Together[H Holder](all []H) string {
	for i, a := range all {
		others, number := a.Has()
		if len(all)-1 > others {
			return "too many holders"
		}
		for _, b := range all[:i] {
			if theirs, same := b.Has(); slot.Is(others) && slot.Is(theirs) && number == same {
				return "two holders have one slot"
			}
		}
	}
	return ""
}

// Has implements [Holder].
func (a *hold) Has() (others, number int) { return a.others, a.slot }

func (a *hold) kind() string {
	switch {
	case a.token != 0:
		return fmt.Sprintf("with token %d", a.token)
	case a.others == driver.Any:
		return "as a reader"
	case a.others > 0:
		return fmt.Sprintf("as slot %d of %d", a.slot, a.others+1)
	}
	return ""
}

// enough is about how many deeds porcupine gets at a time: its memory grows with their
// square.
const enough = 1000

// pieces cuts the deeds of one name at moments when nothing is under way. Each piece
// begins with the deed of the highest rank before it, so that the following tokens and
// numbers are compared with that.
func pieces(all []deed) (cut [][]deed) {
	byTime(all)
	var piece []deed
	var highest deed
	var busy moment
	for _, d := range all {
		from, to := d.span()
		if len(piece) >= enough && from > busy {
			cut = append(cut, piece)
			piece = []deed{highest}
		}
		piece = append(piece, d)
		if highest == nil || d.rank() >= highest.rank() {
			highest = d
		}
		busy = max(busy, to)
	}
	return append(cut, piece)
}

func byTime(all []deed) {
	slices.SortStableFunc(all, func(a, b deed) int {
		x, _ := a.span()
		y, _ := b.span()
		return int(x - y)
	})
}

func operations(all []deed) (ops []porcupine.Operation) {
	for _, d := range all {
		ops = append(ops, d.operations()...)
	}
	return ops
}

func possible(all []deed) bool { return porcupine.CheckOperations(perfect, operations(all)) }

// shortest cuts an impossible history down to a few deeds that are still impossible. In
// each round it finds the first deed that makes the history impossible, and keeps it.
func shortest(all []deed) (found []deed) {
	for possible(found) {
		from, to := 1, len(all) // all[:from-1] is possible, all[:to] is not
		for from < to {
			if half := (from + to) / 2; possible(append(slices.Clone(found), all[:half]...)) {
				from = half + 1
			} else {
				to = half
			}
		}
		found, all = append(found, all[from-1]), all[:from-1]
	}
	byTime(found)
	return found
}

// brief formats a duration with three digits.
func brief(d time.Duration) string {
	unit := time.Microsecond
	for d/unit >= 1000 {
		unit *= 10
	}
	return d.Round(unit).String()
}
