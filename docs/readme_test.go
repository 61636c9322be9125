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
		{"Redis", "redsync"}, {"Redis", "bsm/redislock"}, {"Redis", "rueidislock"}, {"Redlock", "redsync"},
		{"etcd", "concurrency.Mutex"}, {"ZooKeeper", "zk.Lock"}, {"Postgres", "go-pglock"},
	}
	var want strings.Builder
	for _, row := range []struct{ label, source string }{
		{"one caller", "Latency, µs"},
		{"32 callers", "32 callers, locks/s"},
		{"hand-off after a long wait", "Hand-off after a long wait, µs"},
		{"longest wait with 5 ms of work", "Contended, longest wait, ms"},
	} {
		want.WriteString("| " + row.label + " |")
		for _, p := range peers {
			timeRatio := figure(t, p.store, row.source, "interlock") / figure(t, p.store, row.source, p.library)
			if strings.HasSuffix(row.source, "/s") {
				timeRatio = 1 / timeRatio
			}
			if slower := timeRatio >= 1.005; slower {
				fmt.Fprintf(&want, " **%.2f** |", timeRatio)
			} else {
				fmt.Fprintf(&want, " %.2f |", timeRatio)
			}
		}
		want.WriteString("\n")
	}
	if !strings.Contains(read(t, "../README.md"), want.String()) {
		t.Errorf("the README's table must have these rows:\n%s", &want)
	}
}
