// Package benchtable lays out a comparison of stores as one table, with a column for each store.
// Package evaluate prints it as text, and interlock bench also shows it as a web page.
package benchtable

import (
	"slices"
	"time"

	"github.com/interlock-go/lock/driver"
)

// These have the fields of the types of the same names in evaluate, whose package imports this one.
type (
	result = struct {
		Name       string
		Guarantees driver.Guarantees
		TTL        time.Duration

		P50, P99                      time.Duration
		Many, OneName, Jain           float64
		LongestOne, HandOff, Recovery time.Duration
		Failed                        error

		TokenP50, TokenP99      time.Duration
		TokenMany, TokenOneName float64
		TokenHandOff            time.Duration

		ConfiguredTTL                            time.Duration
		EndsWithConnection, RecoveryGrowsWithTTL bool

		TokensAlwaysOn        bool
		WorkMany, WorkOneName float64
		Failover              *failover
	}
	failover = struct {
		LockKept, TwoHolders bool
		Outage               time.Duration
	}
	tie = struct {
		Column string `json:"column"`
		A      string `json:"a"`
		B      string `json:"b"`
	}
)

// Table is what a team needs to choose a store.
type Table struct {
	Names    []string // of the columns
	Sections []Section
	Notes    []string // paragraphs that explain the rows
}

// Section is a group of rows.
type Section struct {
	Title string
	Rows  []Row
}

// Row has a cell for each store.
type Row struct {
	Label string
	Cells []Cell
}

// Cell is a fact or a measurement.
type Cell struct {
	Text string // empty if it is not known
	Ties string // the stores whose difference from this one may be noise
	Best bool   // it is ahead of all others, by more than noise
}

type comparison struct {
	stores []*result
	ties   map[tie]bool
}

// New returns the table of an evaluate.Report. callers is the number of concurrent callers.
func New[R ~result, T ~tie](results []R, ties []T, callers int) Table {
	c := comparison{ties: map[tie]bool{}}
	var t Table
	for _, r := range results {
		store := result(r)
		c.stores = append(c.stores, &store)
		t.Names = append(t.Names, store.Name)
	}
	for _, pair := range ties {
		c.ties[tie(pair)] = true
	}
	t.Sections = slices.Concat([]Section{c.guarantees()}, c.failover(), []Section{c.features()}, c.speed(callers), c.work(callers), []Section{c.crash()})
	t.Notes = c.notes()
	return t
}

func (c comparison) row(label string, cell func(*result) Cell) Row {
	r := Row{Label: label}
	for _, x := range c.stores {
		r.Cells = append(r.Cells, cell(x))
	}
	return r
}
