package torture

import (
	"fmt"
	"slices"
	"time"
)

// size is the size of a client at a moment.
type size struct {
	at                moment
	goroutines, bytes int
}

// Growth shows whether a process that was never killed grew. It has the least size in the
// first and in the last third of the time, since faults and callers change the size all
// the time.
type Growth struct {
	Goroutines [2]int `json:"goroutines"`
	Bytes      [2]int `json:"bytes"`
}

// growth reports a violation if the client grew by more than half, and by more than
// chance explains.
func (h *history) growth() (*Growth, []Violation) {
	if len(h.sizes) < 30 { // too few to tell
		return nil, nil
	}
	third := len(h.sizes) / 3
	least := func(sizes []size) size {
		least := sizes[0]
		for _, s := range sizes {
			least.goroutines, least.bytes = min(least.goroutines, s.goroutines), min(least.bytes, s.bytes)
		}
		return least
	}
	first, last := least(h.sizes[:third]), least(h.sizes[len(h.sizes)-third:])
	g := &Growth{Goroutines: [2]int{first.goroutines, last.goroutines}, Bytes: [2]int{first.bytes, last.bytes}}
	// The least size may be that of a moment without a connection. Those take 3 MB on ZooKeeper, and up to
	// 32 goroutines on S3.
	median := func(of func(size) int) int {
		return of(slices.SortedFunc(slices.Values(h.sizes[:third]), func(a, b size) int { return of(a) - of(b) })[third/2])
	}
	maxGoroutines := max(first.goroutines*3/2, median(func(s size) int { return s.goroutines })) + 20
	maxBytes := median(func(s size) int { return s.bytes })*3/2 + 1<<20
	if last.goroutines <= maxGoroutines && last.bytes <= maxBytes {
		return g, nil
	}
	end := h.sizes[len(h.sizes)-1].at
	return g, []Violation{{at: end, What: fmt.Sprintf("possible leak: a client grew %v, in %v", g, (end - h.sizes[0].at).Round(time.Second))}}
}

func (g *Growth) String() string {
	return fmt.Sprintf("from %d goroutines and %.1f MB to %d and %.1f MB",
		g.Goroutines[0], float64(g.Bytes[0])/1e6, g.Goroutines[1], float64(g.Bytes[1])/1e6)
}
