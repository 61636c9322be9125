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

// table is a benchmark's result.
type table struct {
	name    string // of the benchmark
	columns []column
	rows    []contestant
	hold    time.Duration          // of a contended lock
	samples map[string][][]float64 // by row, then column, then round
}

// tables are those of the page.
var tables = []*table{
	manyCallersTable,
	pairTable, callersTable, handOffTable, contendedTable, crowdTable, heldTable,
	etcdPairTable, etcdCallersTable, etcdCrowdTable, etcdHandOffTable, etcdContendedTable,
	zkPairTable, zkCallersTable, zkCrowdTable, zkHandOffTable, zkContendedTable,
	pgPairTable, pgTokenTable, pgCallersTable, pgCrowdTable, pgHandOffTable, pgContendedTable,
	redlockTable, redlockCallers, redlockMany, redlockHanging, redlockCrowd,
	holdTable, etcdHoldTable, zkHoldTable, pgHoldTable, pgBesideTable, redlockHold,
	sqlPairTable, sqlCallersTable, kubeLeaderTable,
}

// add enters what a contestant did in a round; the values of ratios are left
// out.
func (t *table) add(row string, values ...float64) {
	if t.samples == nil {
		t.samples = make(map[string][][]float64)
	}
	if t.samples[row] == nil {
		t.samples[row] = make([][]float64, len(t.columns))
	}
	columns := t.samples[row]
	for i, c := range t.columns {
		if c.of == "" {
			columns[i] = append(columns[i], values[0])
			values = values[1:]
		}
	}
}

// skip enters that a contestant has no values in a round.
func (t *table) skip(row string) {
	none := make([]float64, len(t.columns))
	for i := range none {
		none[i] = math.NaN()
	}
	t.add(row, none...)
}

// value is what the table shows.
func (t *table) value(row string, i int) float64 {
	c := t.columns[i]
	if c.of != "" {
		var ratios []float64
		base := t.samples[c.of][i-1]
		for round, v := range t.samples[row][i-1] {
			ratios = append(ratios, v/base[round])
		}
		return median(ratios)
	}
	if c.worst {
		return slices.Max(t.samples[row][i])
	}
	return median(t.samples[row][i])
}

func median(v []float64) float64 {
	v = slices.DeleteFunc(slices.Sorted(slices.Values(v)), math.IsNaN)
	if len(v) == 0 {
		return math.NaN()
	}
	return (v[(len(v)-1)/2] + v[len(v)/2]) / 2
}

func (t *table) cell(row string, i int) string {
	v := t.value(row, i)
	if math.IsNaN(v) {
		return "failed"
	}
	return fmt.Sprintf(t.columns[i].format, v)
}

// markdown formats the whole table.
func (t *table) markdown() string {
	var b strings.Builder
	b.WriteString("| |")
	for _, c := range t.columns {
		b.WriteString(" " + c.title + " |")
	}
	b.WriteString("\n|---|" + strings.Repeat("---:|", len(t.columns)) + "\n")
	for _, row := range t.rows {
		b.WriteString("| " + row.name + " |")
		for i := range t.columns {
			b.WriteString(" " + t.cell(row.name, i) + " |")
		}
		b.WriteString("\n")
	}
	return b.String()
}

// report gives a benchmark's metrics, which are Interlock's row; TestMain prints
// the others.
func (t *table) report(b *testing.B) {
	b.ReportMetric(0, "ns/op") // of a whole round: says nothing
	for i, c := range t.columns {
		unit := strings.ReplaceAll(strings.ReplaceAll(c.title, "× ", "×"), " ", "-")
		b.ReportMetric(t.value(interlock.name, i), unit)
	}
}

// TestMain prints the tables that were measured, and with -update writes them
// into the page.
func TestMain(m *testing.M) {
	flag.Parse()
	code := m.Run()
	for _, t := range tables {
		if t.samples == nil || code != 0 {
			continue
		}
		fmt.Printf("\n%s\n%s", t.name, t.markdown())
	}
	if *update && code == 0 {
		if err := writePage(); err != nil {
			fmt.Fprintln(os.Stderr, err)
			code = 1
		}
	}
	os.Exit(code)
}
