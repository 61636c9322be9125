package docs

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// figure returns a cell of a store's table in the benchmarks.
func figure(t *testing.T, store, label, library string) float64 {
	t.Helper()
	_, section, _ := strings.Cut(read(t, "internals/speed.md"), "\n## "+store+"\n")
	cellsAfter := func(start string) []string {
		_, rest, _ := strings.Cut(section, "\n"+start)
		line, _, _ := strings.Cut(rest, " |\n")
		return strings.Split(line, " | ")
	}
	cells := cellsAfter("| " + label + " | ")
	column := slices.Index(cellsAfter("| | "), library)
	if column < 0 || column >= len(cells) {
		t.Fatalf("the benchmarks of %s have no %q for %s", store, label, library)
	}
	number, _, _ := strings.Cut(cells[column], " ")
	value, err := strconv.ParseFloat(number, 64)
	if err != nil {
		t.Fatalf("%s, %s, %s: %v", store, label, library, err)
	}
	return value
}

func TestREADME_SpeedTable_FollowsFromTheBenchmarks(t *testing.T) {
	peers := []struct{ store, library string }{
		{"Redis", "redsync"}, {"Redis", "bsm/redislock"}, {"Redis", "rueidislock"}, {"etcd", "concurrency.Mutex"}, {"ZooKeeper", "zk.Lock"},
	}
	var want strings.Builder
	for _, row := range []struct{ label, source string }{
		{"acquire and release", "Latency, µs"},
		{"hand-off after waiting 20 ms", "Hand-off, µs"},
		{"after 170 ms", "Hand-off after a long wait, µs"},
		{"eight clients, 5 ms of work: per lock", "Contended, locks/s"},
		{"their longest wait", "Contended, longest wait, ms"},
		{"eight clients, no work: per lock", "No hold, locks/s"},
		{"their longest wait", "No hold, longest wait, ms"},
		{"a crowd, tenfold overload: per order", "Crowd of 500 a second, orders/s"},
	} {
		timeRatio := func(store, library string) float64 {
			ratio := figure(t, store, row.source, "interlock") / figure(t, store, row.source, library)
			if strings.HasSuffix(row.source, "/s") {
				return 1 / ratio
			}
			return ratio
		}
		want.WriteString("| " + row.label + " |")
		for _, p := range peers {
			fmt.Fprintf(&want, " %.2f |", timeRatio(p.store, p.library))
		}
		if strings.HasPrefix(row.source, "Crowd") { // most bare clients are no lock that a buyer could give up on
			want.WriteString(" – |\n")
			continue
		}
		var bare []float64
		for _, store := range []string{"Redis", "Redlock", "etcd", "ZooKeeper", "Postgres"} {
			bare = append(bare, timeRatio(store, "bare"))
		}
		fmt.Fprintf(&want, " %.1f–%.1f |\n", slices.Min(bare), slices.Max(bare))
	}
	if !strings.Contains(read(t, "../README.md"), want.String()) {
		t.Errorf("the README's table must have these rows:\n%s", &want)
	}
}
