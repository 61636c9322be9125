// Package slot has the semaphore code that stores share.
//
// [Numbered] builds semaphores from exclusive locks, for stores that cannot count holders.
//
// [Taken] assigns slot numbers on stores that can. A holder writes a number into its entry,
// and then checks whether another entry has the same one. If so, it writes another number. Of
// two holders that write the same number, the second always sees the first, so no two keep it.
package slot

import (
	"strconv"
	"strings"

	"github.com/interlock-go/lock/driver"
)

// Is reports whether a claim with these driver.Claim.Others is for one of several slots.
func Is(others int) bool { return others > 0 && others < driver.Any }

// Taken has the numbers that other holders have.
type Taken map[int]bool

// Free returns one of the n numbers that nobody has, or 0 if all are taken. Claims that
// ask at the same time should pass different turns, to get different numbers.
func (t Taken) Free(n, turn int) int {
	var free []int
	for i := range n {
		if !t[i] {
			free = append(free, i)
		}
	}
	if len(free) == 0 {
		return 0
	}
	return free[turn%len(free)]
}

// Survey is what a claim has read of the other entries. The zero value is ready.
type Survey struct {
	taken    Taken
	choosing int // earlier entries without a number of their own
}

// Add adds an entry's text: see [Taken.Add]. earlier says that it came before the claim.
func (s *Survey) Add(text string, earlier bool) {
	if s.taken == nil {
		s.taken = Taken{}
	}
	known := len(s.taken)
	s.taken.Add(text)
	if earlier && len(s.taken) == known {
		s.choosing++
	}
}

// Has reports whether an entry has the number.
func (s *Survey) Has(number int) bool { return s.taken[number] }

// Choose returns one of n numbers that no entry has. It leaves the lowest to earlier claims that
// are choosing at the same time.
func (s *Survey) Choose(n int) int { return s.taken.Free(n, s.choosing) }

// Mark returns the text for a number in an entry.
func Mark(number int) string { return "#" + strconv.Itoa(number) }

// Add adds the number of an entry, if its text ends with a mark.
func (t Taken) Add(text string) {
	if _, number, ok := strings.Cut(text, "#"); ok {
		if n, err := strconv.Atoi(number); err == nil {
			t[n] = true
		}
	}
}
