package benchreport

import (
	"fmt"
	"slices"
	"strings"

	"github.com/interlock-go/lock/evaluate"
	"github.com/interlock-go/lock/internal/harness/torture"
)

// section is a part of the table, which has a column for each store.
type section struct {
	Title string
	Rows  []row
}

type row struct {
	What  string
	Cells []cell
}

type cell struct {
	Text string // empty if it is not known
	Ties string // the stores whose difference from this one may be noise
	Best bool   // it is ahead of all others, by more than noise
}

// figure is a row of measurements.
type figure struct {
	what           string
	unit           unit
	column, suffix string // as in an [evaluate.Tie]; without a column, the noise is not known
	of             func(*Result) float64
}

type unit struct {
	format func(float64) string
	best   func([]float64) float64
}

var (
	duration = unit{func(v float64) string { return torture.Seconds(v).String() }, slices.Min[[]float64]}
	rate     = unit{formatRate, slices.Max[[]float64]}
	index    = unit{func(v float64) string { return fmt.Sprintf("%.2f", v) }, slices.Max[[]float64]}
)

func formatRate(v float64) string {
	if v < 10 {
		return fmt.Sprintf("%.2g", v)
	}
	return fmt.Sprintf("%.0f", v)
}

const tokenSuffix = "+token"

func (r *Report) table() []section {
	return []section{
		{"Guarantees", []row{
			r.guarantee("Fencing tokens", func(x *Result) string { return x.Fencing.String() }),
			r.guarantee("Lock ends by", func(x *Result) string { return x.EndsBy }),
			r.guarantee("Waiter order", func(x *Result) string { return map[bool]string{true: "FIFO", false: "none"}[x.FIFO] }),
			r.guarantee("Survives", func(x *Result) string { return x.Survives }),
		}},
		{"Free locks", r.figures([]figure{
			{"Latency", duration, "p50", "", func(x *Result) float64 { return float64(x.P50) }},
			{"Latency with a token", duration, "p50", tokenSuffix, func(x *Result) float64 { return float64(x.TokenP50) }},
			{"Locks/s", rate, "callers/s", "", func(x *Result) float64 { return x.Many }},
			{"Locks/s with tokens", rate, "callers/s", tokenSuffix, func(x *Result) float64 { return x.TokenMany }},
		})},
		{"One busy lock", r.figures([]figure{
			{"Hand-off", duration, "hand-off", "", func(x *Result) float64 { return float64(x.HandOff) }},
			{"Locks/s", rate, "one name/s", "", func(x *Result) float64 { return x.OneName }},
			{"Fairness (1 is best)", index, "", "", func(x *Result) float64 { return x.Jain }},
		})},
		{"After a crash", r.figures([]figure{
			{"Recovery", duration, "", "", func(x *Result) float64 { return float64(x.Recovery) }},
			{"With a TTL of", duration, "", "", func(x *Result) float64 { return float64(x.TTL) }},
		})},
	}
}

func (r *Report) guarantee(what string, of func(*Result) string) row {
	cells := make([]cell, len(r.Stores))
	for i, x := range r.Stores {
		if x.opened {
			cells[i].Text = of(x)
		}
	}
	return row{what, cells}
}

func (r *Report) figures(all []figure) (rows []row) {
	for _, f := range all {
		cells := make([]cell, len(r.Stores))
		for i, x := range r.Stores {
			cells[i] = r.cell(f, x)
		}
		rows = append(rows, row{f.what, cells})
	}
	return rows
}

// cell leaves failed stores out of the comparison, since they lack some of the rounds.
func (r *Report) cell(f figure, x *Result) cell {
	value := f.of(x)
	if value == 0 {
		return cell{}
	}
	c := cell{Text: f.unit.format(value)}
	if f.column == "" || x.Err != "" {
		return c
	}
	var values []float64
	var ties []string
	for _, other := range r.Stores {
		if f.of(other) == 0 || other.Err != "" {
			continue
		}
		values = append(values, f.of(other))
		if r.isTie(f.column, x.Name+f.suffix, other.Name+f.suffix) {
			ties = append(ties, other.Name)
		}
	}
	c.Ties, c.Best = strings.Join(ties, ", "), ties == nil && len(values) > 1 && value == f.unit.best(values)
	return c
}

func (r *Report) isTie(column, a, b string) bool {
	return slices.Contains(r.Ties, evaluate.Tie{Column: column, A: a, B: b}) || slices.Contains(r.Ties, evaluate.Tie{Column: column, A: b, B: a})
}
