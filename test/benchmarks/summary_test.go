package benchmarks

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

var (
	summaryRTTs   = []time.Duration{near, loopback, far}
	summaryStores = []string{"Redis", "Redlock", "etcd", "ZooKeeper", "Postgres", "SQL table"}
)

// summaryWorkloads are the benchmarks that the page shows at every round-trip time.
var summaryWorkloads = []struct {
	ratio, operation string   // the labels of its rows
	tables           []*table // in the order of summaryStores
	// duration returns how long one operation took, given the table's first column.
	duration func(value float64) time.Duration
}{
	{
		"Latency", "Acquire and Release",
		[]*table{pairTable, redlockTable, etcdPairTable, zkPairTable, pgPairTable, sqlPairTable},
		fromMicros,
	},
	{
		"32 callers, rate", "The same, among 32 callers",
		[]*table{callersTable, redlockCallers, etcdCallersTable, zkCallersTable, pgCallersTable, sqlCallersTable},
		func(rate float64) time.Duration { return fromMicros(32e6 / rate) },
	},
	{
		"Hand-off, time", "Hand-off",
		[]*table{handOffTable, redlockHandOff, etcdHandOffTable, zkHandOffTable, pgHandOffTable, sqlHandOffTable},
		fromMicros,
	},
	{
		"Contended, rate", "Contended, between two holders",
		[]*table{holdTable, redlockHold, etcdHoldTable, zkHoldTable, pgHoldTable, sqlHoldTable},
		func(rate float64) time.Duration { return fromMicros(1e6/rate) - holdTime },
	},
}

func fromMicros(n float64) time.Duration { return time.Duration(n * 1e3) }

func inSummary(t *table) bool {
	for _, w := range summaryWorkloads {
		if slices.Contains(w.tables, t) {
			return true
		}
	}
	return false
}

// summary returns the page's tables of ratios and of round trips.
func summary(all results) []pageTable {
	ratios := pageTable{heading: "Ratio to bare", columns: summaryStores}
	roundTrips := pageTable{heading: "Round trips", columns: summaryStores}
	for _, w := range summaryWorkloads {
		row := func(label string, rtt time.Duration, cell func(*result) string) []string {
			cells := append([]string{label}, make([]string, len(w.tables))...)
			for i, t := range w.tables {
				if r := all.find(t, rtt); r != nil {
					cells[1+i] = cell(r)
				}
			}
			return cells
		}
		for _, rtt := range summaryRTTs {
			label := strings.Replace(rttName(rtt), "ms", " ms", 1)
			if rtt == near {
				label = "**" + w.ratio + ", " + label + "**"
			}
			ratios.rows = append(ratios.rows, row(label, rtt, func(r *result) string {
				return fmt.Sprintf("%.2f", r.value(interlock.name, 1))
			}))
		}
		roundTrips.rows = append(roundTrips.rows, row(w.operation, far, func(r *result) string {
			count := func(name string) float64 { return w.duration(r.value(name, 0)).Seconds() / far.Seconds() }
			return fmt.Sprintf("%.1f (%.1f)", count(interlock.name), count(r.reference()))
		}))
	}
	return []pageTable{ratios, roundTrips}
}
