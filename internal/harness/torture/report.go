package torture

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
)

// Report says what a torture did, and how the locks behaved.
type Report struct {
	Store      string          `json:"store"`
	Guarantees lock.Guarantees `json:"-"`
	Seed       uint64          `json:"seed,string"` // a string, since a float would round it
	TTL        Seconds         `json:"ttl_seconds"`
	Lasted     Seconds         `json:"seconds"`

	Grants int            `json:"grants"` // all, with Shared and Slots
	Shared int            `json:"shared"` // to readers
	Slots  int            `json:"slots"`  // of a lock with slots
	GaveUp int            `json:"gave_up"`
	Lost   int            `json:"lost"`
	Faults map[string]int `json:"faults"`
	Whole  string         `json:"connections_not_broken,omitempty"` // why no connection was broken, if the store has any

	Guarded     Number  `json:"guarded"`
	Unguarded   Number  `json:"unguarded"`
	LongestFree Seconds `json:"longest_free_seconds"` // of a lock that somebody waited for, while all was well
	Calm        Seconds `json:"calm_seconds"`         // how long all was well

	Successor *Seconds `json:"successor_seconds,omitempty"` // the longest time without a holder, if those were killed and stopped and nothing else happened

	Growth *Growth `json:"growth,omitempty"`

	Violations []Violation `json:"violations"`

	history *history
}

// Number counts the additions to numbers under a lock.
type Number struct {
	Added   int `json:"added"`
	Refused int `json:"refused"` // reads and writes with a token below an earlier one
	Lost    int `json:"lost"`
}

// Seconds is a duration that is a number of seconds in JSON.
type Seconds time.Duration

// MarshalJSON implements [json.Marshaler].
func (s Seconds) MarshalJSON() ([]byte, error) {
	return fmt.Appendf(nil, "%.6f", time.Duration(s).Seconds()), nil
}

func (s Seconds) String() string { return brief(time.Duration(s)) }

func (h *history) count() *Report {
	r := &Report{Faults: map[string]int{}, history: h}
	for _, a := range h.holds {
		switch {
		case a.how == "quit":
			r.GaveUp++
		case a.got == 0:
		case a.others == driver.Any:
			r.Shared++
		case a.others > 0:
			r.Slots++
		}
		if a.how == "lost" {
			r.Lost++
		}
	}
	r.Grants = h.grants()
	for _, f := range h.faults {
		r.Faults[f.kind]++
	}
	for name, n := range h.numbers {
		sum := &r.Unguarded
		if strings.HasPrefix(name, "guarded ") {
			sum = &r.Guarded
		}
		sum.Added, sum.Refused, sum.Lost = sum.Added+n.added, sum.Refused+n.refused, sum.Lost+n.lost
	}
	return r
}

// summary returns the statistics of the run as text.
func (r *Report) summary() string {
	var b strings.Builder
	line := func(format string, args ...any) { fmt.Fprintf(&b, format+"\n", args...) }
	line("%s, for %v, TTL %v, seed %d", r.Store, r.Lasted, r.TTL, r.Seed)
	kinds := ""
	if r.Shared+r.Slots > 0 {
		kinds = fmt.Sprintf(" (%d shared, %d semaphore)", r.Shared, r.Slots)
	}
	line("  locks      %d grants%s; %d waits abandoned, %d locks lost", r.Grants, kinds, r.GaveUp, r.Lost)
	var faults []string
	total := 0
	for _, kind := range slices.SortedFunc(maps.Keys(r.Faults), func(a, b string) int {
		return cmp.Or(r.Faults[b]-r.Faults[a], strings.Compare(a, b))
	}) {
		faults = append(faults, fmt.Sprintf("%d %s", r.Faults[kind], kind))
		total += r.Faults[kind]
	}
	line("  faults     %d: %s", total, strings.Join(faults, ", "))
	if r.Whole != "" {
		line("             no network faults: %s", r.Whole)
	}
	if r.Guarded.Added > 0 {
		line("  fenced     %d counter updates, %d stale requests rejected, %d updates lost", r.Guarded.Added, r.Guarded.Refused, r.Guarded.Lost)
	} else {
		line("  fenced     not tested: no fencing tokens with this URL")
	}
	why := ""
	if r.Unguarded.Lost > 0 && len(r.Violations) == 0 {
		why = " (expected without fencing)"
	}
	line("  unfenced   %d counter updates, %d lost to a stale writer%s", r.Unguarded.Added, r.Unguarded.Lost, why)
	line("  hand-off   at most %v, during %v without faults", r.LongestFree, r.Calm)
	if r.Growth != nil {
		line("  growth     the long-lived client went %v", r.Growth)
	}
	if r.Successor != nil {
		line("  recovery   at most %v after a holder was killed or paused", *r.Successor)
	}
	return b.String()
}

// Write writes the report as text.
func (r *Report) Write(w io.Writer) error {
	var b strings.Builder
	b.WriteString(r.summary())
	line := func(format string, args ...any) { fmt.Fprintf(&b, format+"\n", args...) }
	for _, v := range r.Violations {
		line("\nVIOLATION: %s", v.What)
		for _, l := range v.History {
			line("  %s", l)
		}
	}
	if len(r.Violations) == 0 {
		line("verdict: no violation")
	} else {
		line("\nverdict: %d violations", len(r.Violations))
	}
	_, err := io.WriteString(w, b.String())
	return err
}
