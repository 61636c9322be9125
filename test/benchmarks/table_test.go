package benchmarks

import (
	"flag"
	"fmt"
	"math"
	"os"
	"slices"
	"strings"
	"testing"
	"time"
)

// column is one thing that is measured of each contestant in each round.
type column struct {
	title  string
	format string
	of     string // if not "", the row to which this is a ratio, of the column before
	worst  bool   // the greatest of all rounds counts, not the median
}

// table is what a benchmark measures, and of whom.
type table struct {
	name    string   // the store's benchmark, then the workload
	columns []column // if it has ratios, the second is the first of them
	rows    []contestant
	hold    time.Duration // of a contended lock
	modes   []mode        // in a table of modes, one for each row
}

// reference returns the row to which the others are compared.
func (t *table) reference() string { return t.columns[1].of }

// result is a table as measured at one round-trip time.
type result struct {
	*table
	rtt     time.Duration
	rows    []contestant           // those of the table that took part
	samples map[string][][]float64 // by row, then column, then round
}

type results []*result

// measured has the results of the benchmarks that passed.
var measured results

// find returns the last result of t at rtt, or nil.
func (all results) find(t *table, rtt time.Duration) *result {
	for _, r := range slices.Backward(all) {
		if r.table == t && r.rtt == rtt {
			return r
		}
	}
	return nil
}

// add enters what a contestant did in a round; the values of ratios are left
// out.
func (r *result) add(row string, values ...float64) {
	if r.samples == nil {
		r.samples = make(map[string][][]float64)
	}
	if r.samples[row] == nil {
		r.samples[row] = make([][]float64, len(r.columns))
	}
	columns := r.samples[row]
	for i, c := range r.columns {
		if c.of == "" {
			columns[i] = append(columns[i], values[0])
			values = values[1:]
		}
	}
}

// skip enters that a contestant has no values in a round.
func (r *result) skip(row string) {
	none := make([]float64, len(r.columns))
	for i := range none {
		none[i] = math.NaN()
	}
	r.add(row, none...)
}

// value is what the table shows.
func (r *result) value(row string, i int) float64 {
	c := r.columns[i]
	if c.of != "" {
		var ratios []float64
		base := r.samples[c.of][i-1]
		for round, v := range r.samples[row][i-1] {
			ratios = append(ratios, v/base[round])
		}
		return median(ratios)
	}
	if c.worst {
		return slices.Max(r.samples[row][i])
	}
	return median(r.samples[row][i])
}

func median(v []float64) float64 {
	v = slices.DeleteFunc(slices.Sorted(slices.Values(v)), math.IsNaN)
	if len(v) == 0 {
		return math.NaN()
	}
	return (v[(len(v)-1)/2] + v[len(v)/2]) / 2
}

func (r *result) cell(row string, i int) string {
	v := r.value(row, i)
	if math.IsNaN(v) {
		return "failed"
	}
	return fmt.Sprintf(r.columns[i].format, v)
}

// markdown formats the whole table.
func (r *result) markdown() string {
	var b strings.Builder
	b.WriteString("| |")
	for _, c := range r.columns {
		b.WriteString(" " + c.title + " |")
	}
	b.WriteString("\n|---|" + strings.Repeat("---:|", len(r.columns)) + "\n")
	for _, row := range r.rows {
		b.WriteString("| " + row.name + " |")
		for i := range r.columns {
			b.WriteString(" " + r.cell(row.name, i) + " |")
		}
		b.WriteString("\n")
	}
	return b.String()
}

// report gives a benchmark's metrics, which are Interlock's row; TestMain prints
// the others.
func (r *result) report(b *testing.B) {
	b.ReportMetric(0, "ns/op") // of a whole round: says nothing
	for i, c := range r.columns {
		unit := strings.ReplaceAll(strings.ReplaceAll(c.title, "× ", "×"), " ", "-")
		b.ReportMetric(r.value(interlock.name, i), unit)
	}
	if !onPage(r.table) {
		b.Errorf("%s has no row for %s", page, r.name)
	}
	if !b.Failed() {
		measured = append(measured, r)
	}
}

// TestMain prints the tables that were measured, and with -update writes them
// into the page.
func TestMain(m *testing.M) {
	flag.Parse()
	if *update && (chosenRTT != near || testing.Short()) {
		fmt.Fprintln(os.Stderr, "-update measures in full, at the page's own round-trip times: leave out -rtt and -short")
		os.Exit(2)
	}
	code := m.Run()
	for _, r := range measured {
		fmt.Printf("\n%s, %s\n%s", r.name, rttName(r.rtt), r.markdown())
	}
	if *update {
		if err := writePage(); err != nil {
			fmt.Fprintln(os.Stderr, err)
			code = 1
		}
	}
	os.Exit(code)
}
