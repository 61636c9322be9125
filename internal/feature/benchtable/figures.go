package benchtable

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// The measurements that are ranked, as an evaluate.Tie names them.
const (
	ColumnP50     = "p50"
	ColumnMany    = "callers/s"
	ColumnHandOff = "hand-off"
	ColumnOneName = "one name/s"

	ColumnWorkMany    = "work/s"
	ColumnWorkOneName = "one name work/s"

	TokenSuffix = "+token" // follows the name of a store that was asked for fencing tokens
)

// ranking selects the ties of a row.
type ranking struct{ column, suffix string }

// unranked is for a figure whose noise is not known.
var unranked ranking

type unit struct {
	format func(float64) string
	best   func([]float64) float64
}

var (
	duration = unit{func(v float64) string { return FormatDuration(time.Duration(v)) }, slices.Min[[]float64]}
	rate     = unit{FormatRate, slices.Max[[]float64]}
	index    = unit{func(v float64) string { return fmt.Sprintf("%.2f", v) }, slices.Max[[]float64]}
)

func (c comparison) speed(callers int) []Section {
	const withTokens = "  with tokens"
	perSecond := fmt.Sprintf("Locks/s, %d callers", callers)
	return []Section{
		{"Free locks", []Row{
			c.withoutTokens("Acquire and release, p50", duration, ranking{ColumnP50, ""}, func(x *result) float64 { return float64(x.P50) }),
			c.figure(withTokens, duration, ranking{ColumnP50, TokenSuffix}, func(x *result) float64 { return float64(x.TokenP50) }),
			c.withoutTokens("Acquire and release, p99", duration, unranked, func(x *result) float64 { return float64(x.P99) }),
			c.figure(withTokens, duration, unranked, func(x *result) float64 { return float64(x.TokenP99) }),
			c.withoutTokens(perSecond, rate, ranking{ColumnMany, ""}, func(x *result) float64 { return x.Many }),
			c.figure(withTokens, rate, ranking{ColumnMany, TokenSuffix}, func(x *result) float64 { return x.TokenMany }),
		}},
		{"One busy lock", []Row{
			c.withoutTokens("Hand-off", duration, ranking{ColumnHandOff, ""}, func(x *result) float64 { return float64(x.HandOff) }),
			c.figure(withTokens, duration, ranking{ColumnHandOff, TokenSuffix}, func(x *result) float64 { return float64(x.TokenHandOff) }),
			c.withoutTokens(perSecond, rate, ranking{ColumnOneName, ""}, func(x *result) float64 { return x.OneName }),
			c.figure(withTokens, rate, ranking{ColumnOneName, TokenSuffix}, func(x *result) float64 { return x.TokenOneName }),
			c.figure("Fairness (1 is best)", index, unranked, func(x *result) float64 { return x.Jain }),
			c.longestWait(),
		}},
	}
}

// work returns no section unless the user's own work was measured.
func (c comparison) work(callers int) []Section {
	if !slices.ContainsFunc(c.stores, func(x *result) bool { return x.WorkMany > 0 || x.WorkOneName > 0 }) {
		return nil
	}
	return []Section{{"With your work", []Row{
		c.figure(fmt.Sprintf("Locks/s, %d names", callers), rate, ranking{ColumnWorkMany, ""}, func(x *result) float64 { return x.WorkMany }),
		c.figure("Locks/s, one busy name", rate, ranking{ColumnWorkOneName, ""}, func(x *result) float64 { return x.WorkOneName }),
	}}}
}

func paidForTokens(x *result) bool { return x.TokensAlwaysOn }

// withoutTokens is figure for a row above one with tokens. It leaves out the figures that paid for
// tokens. Such a store might be the best without them, so no other is then marked as that.
func (c comparison) withoutTokens(label string, u unit, r ranking, of func(*result) float64) Row {
	paid := func(x *result) bool { return x.TokensAlwaysOn && of(x) != 0 }
	row := c.figure(label, u, r, func(x *result) float64 {
		if paid(x) {
			return 0
		}
		return of(x)
	})
	if !slices.ContainsFunc(c.stores, paid) {
		return row
	}
	for i, x := range c.stores {
		row.Cells[i].Best = false
		if paid(x) {
			row.Cells[i].Text = "not measured"
		}
	}
	return row
}

// longestWait has no row with tokens below it, so its cells say if they paid for them.
func (c comparison) longestWait() Row {
	row := c.figure("Longest wait", duration, unranked, func(x *result) float64 { return float64(x.LongestOne) })
	for i, x := range c.stores {
		if x.TokensAlwaysOn && x.LongestOne > 0 {
			row.Cells[i].Text += " (tokens)"
		}
	}
	return row
}

// figure does not rank a failed store, since it lacks some of the rounds.
func (c comparison) figure(label string, u unit, r ranking, of func(*result) float64) Row {
	return c.row(label, func(x *result) Cell {
		if of(x) == 0 {
			return Cell{}
		}
		cell := Cell{Text: u.format(of(x))}
		if r == unranked || x.Failed != nil {
			return cell
		}
		var values []float64
		var ties []string
		for _, other := range c.stores {
			if of(other) == 0 || other.Failed != nil {
				continue
			}
			values = append(values, of(other))
			if c.isTie(r.column, x.Name+r.suffix, other.Name+r.suffix) {
				ties = append(ties, other.Name)
			}
		}
		leads := len(values) > 1 && of(x) == u.best(values)
		cell.Best = leads && ties == nil
		cell.Ties = strings.Join(ties, ", ")
		return cell
	})
}

func (c comparison) isTie(column, a, b string) bool {
	return c.ties[tie{column, a, b}] || c.ties[tie{column, b, a}]
}

// FormatRate rounds a rate to a whole number, or a small one to two digits.
func FormatRate(v float64) string {
	if v < 10 {
		return fmt.Sprintf("%.2g", v)
	}
	return fmt.Sprintf("%.0f", v)
}

// FormatDuration rounds d to three digits.
func FormatDuration(d time.Duration) string {
	step := time.Nanosecond
	for d/step >= 1000 {
		step *= 10
	}
	return d.Round(step).String()
}
