package benchmarks

import (
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
)

var update = flag.Bool("update", false, "write what the benchmarks measure into "+page)

const page = "../../docs/speed.md"

// section is one store's table in the page.
type section struct {
	heading   string
	libraries []string // each stands for the first contestant whose name starts with it
	rows      []pageRow
}

// pageRow shows one column of a benchmark's table.
type pageRow struct {
	label  string
	table  *table
	column string
}

var sections = []section{
	{"Redis", []string{"interlock", "bare", "bsm/redislock", "redsync", "rueidislock"}, []pageRow{
		{"Latency, µs", pairTable, "p50 µs"},
		{"Allocations", pairTable, "allocations"},
		{"32 callers, locks/s", callersTable, "pairs/s"},
		{"128 callers, locks/s", manyCallersTable, "pairs/s"},
		{"Hand-off, µs", handOffTable, "p50 µs"},
		{"Contended, locks/s", holdTable, "acquisitions/s"},
		{"Contended, longest wait, ms", holdTable, "longest wait ms"},
		{"Contended, fairness", holdTable, "Jain's index"},
		{"Contended, requests per lock", holdTable, "requests each"},
		{"No hold, locks/s", contendedTable, "acquisitions/s"},
		{"No hold, longest wait, ms", contendedTable, "longest wait ms"},
		{"No hold, 32 clients, locks/s", crowdTable, "acquisitions/s"},
		{"No hold, 32 clients, longest wait, ms", crowdTable, "longest wait ms"},
		{"Held, goroutines per lock", heldTable, "goroutines per lock"},
		{"Held, heap KiB per lock", heldTable, "heap per lock KiB"},
		{"Held, requests per TTL/3", heldTable, "requests per TTL/3"},
	}},
	{"Redlock", []string{"interlock", "bare", "redsync"}, []pageRow{
		{"Latency, µs", redlockTable, "p50 µs"},
		{"Allocations", redlockTable, "allocations"},
		{"Latency, one server paused, µs", redlockHanging, "p50 µs"},
		{"32 callers, locks/s", redlockCallers, "pairs/s"},
		{"128 callers, locks/s", redlockMany, "pairs/s"},
		{"Contended, locks/s", redlockHold, "acquisitions/s"},
		{"Contended, longest wait, ms", redlockHold, "longest wait ms"},
		{"Contended, fairness", redlockHold, "Jain's index"},
		{"Contended, requests per lock", redlockHold, "requests each"},
		{"No hold, locks/s", redlockCrowd, "acquisitions/s"},
		{"No hold, longest wait, ms", redlockCrowd, "longest wait ms"},
	}},
	{"etcd", []string{"interlock", "bare", "concurrency.Mutex"}, []pageRow{
		{"Latency, µs", etcdPairTable, "p50 µs"},
		{"Allocations", etcdPairTable, "allocations"},
		{"32 callers, locks/s", etcdCallersTable, "pairs/s"},
		{"128 callers, locks/s", etcdCrowdTable, "pairs/s"},
		{"Hand-off, µs", etcdHandOffTable, "p50 µs"},
		{"Contended, locks/s", etcdHoldTable, "acquisitions/s"},
		{"Contended, longest wait, ms", etcdHoldTable, "longest wait ms"},
		{"Contended, fairness", etcdHoldTable, "Jain's index"},
		{"No hold, locks/s", etcdContendedTable, "acquisitions/s"},
		{"No hold, longest wait, ms", etcdContendedTable, "longest wait ms"},
	}},
	{"ZooKeeper", []string{"interlock", "bare", "zk.Lock"}, []pageRow{
		{"Latency, µs", zkPairTable, "p50 µs"},
		{"Allocations", zkPairTable, "allocations"},
		{"32 callers, locks/s", zkCallersTable, "pairs/s"},
		{"128 callers, locks/s", zkCrowdTable, "pairs/s"},
		{"Hand-off, µs", zkHandOffTable, "p50 µs"},
		{"Contended, locks/s", zkHoldTable, "acquisitions/s"},
		{"Contended, longest wait, ms", zkHoldTable, "longest wait ms"},
		{"Contended, fairness", zkHoldTable, "Jain's index"},
		{"No hold, locks/s", zkContendedTable, "acquisitions/s"},
		{"No hold, longest wait, ms", zkContendedTable, "longest wait ms"},
	}},
	{"Postgres", []string{"interlock", "bare"}, []pageRow{
		{"Latency, µs", pgPairTable, "p50 µs"},
		{"Allocations", pgPairTable, "allocations"},
		{"Latency with a token, µs", pgTokenTable, "p50 µs"},
		{"32 callers, locks/s", pgCallersTable, "pairs/s"},
		{"128 callers, locks/s", pgCrowdTable, "pairs/s"},
		{"Hand-off, µs", pgHandOffTable, "p50 µs"},
		{"Contended, locks/s", pgHoldTable, "acquisitions/s"},
		{"Contended, longest wait, ms", pgHoldTable, "longest wait ms"},
		{"Contended, fairness", pgHoldTable, "Jain's index"},
		{"No hold, locks/s", pgContendedTable, "acquisitions/s"},
		{"No hold, longest wait, ms", pgContendedTable, "longest wait ms"},
		{"No hold, 3,000 other locks, locks/s", pgBesideTable, "acquisitions/s"},
	}},
	{"SQL table", []string{"interlock", "bare"}, []pageRow{
		{"Latency, µs", sqlPairTable, "p50 µs"},
		{"Allocations", sqlPairTable, "allocations"},
		{"32 callers, locks/s", sqlCallersTable, "pairs/s"},
	}},
	{"Kubernetes", []string{"interlock", "client-go"}, []pageRow{
		{"Next leader, ms", kubeLeaderTable, "p50 ms"},
	}},
}

func (r pageRow) index() int {
	return slices.IndexFunc(r.table.columns, func(c column) bool { return c.title == r.column })
}

func (r pageRow) markdown(libraries []string) string {
	t, i := r.table, r.index()
	cells := []string{r.label}
	for _, library := range libraries {
		cell := "–"
		if n := slices.IndexFunc(t.rows, func(c contestant) bool { return strings.HasPrefix(c.name, library) }); n >= 0 {
			cell = t.cell(t.rows[n].name, i)
		}
		if library == interlock.name && i+1 < len(t.columns) && t.columns[i+1].of != "" {
			cell += " (" + t.cell(library, i+1) + "×)"
		}
		cells = append(cells, cell)
	}
	return "| " + strings.Join(cells, " | ") + " |"
}

// updatePage replaces the rows that were measured. It fails unless the page has exactly the
// rows of sections.
func updatePage(text string) (string, error) {
	lines := strings.Split(text, "\n")
	for _, s := range sections {
		rest := lines[slices.Index(lines, "## "+s.heading)+1:]
		header := slices.Index(rest, "| | "+strings.Join(s.libraries, " | ")+" |")
		if header < 0 || slices.Index(rest[header:], "") != 2+len(s.rows) {
			return "", fmt.Errorf("%s, %s: want %d rows with the columns %q", page, s.heading, len(s.rows), s.libraries)
		}
		rows := rest[header+2:]
		for i, r := range s.rows {
			if !strings.HasPrefix(rows[i], "| "+r.label+" |") || r.index() < 0 {
				return "", fmt.Errorf("%s, %s: row %d must be %q, from the column %q", page, s.heading, i+1, r.label, r.column)
			}
			if r.table.samples != nil {
				rows[i] = r.markdown(s.libraries)
			}
		}
	}
	return strings.Join(lines, "\n"), nil
}

func writePage() error {
	old, err := os.ReadFile(page)
	if err != nil {
		return err
	}
	text, err := updatePage(string(old))
	if err != nil {
		return err
	}
	return os.WriteFile(page, []byte(text), 0o666)
}

// TestPage checks the page's rows and columns, and that it shows every benchmark.
func TestPage(t *testing.T) {
	text, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := updatePage(string(text)); err != nil {
		t.Error(err)
	}
	shown := map[*table]bool{}
	for _, s := range sections {
		for _, r := range s.rows {
			shown[r.table] = true
		}
	}
	for _, table := range tables {
		if !shown[table] {
			t.Errorf("%s has no row for %s", page, table.name)
		}
	}
}

func TestPageRow(t *testing.T) {
	result := &table{columns: callersColumns(bare), rows: []contestant{bare, interlock, redsyncPeer}}
	result.add(bare.name, 100)
	result.add(interlock.name, 150)
	result.skip(redsyncPeer.name)
	got := pageRow{"Rate", result, "pairs/s"}.markdown(sections[0].libraries)
	if want := "| Rate | 150 (1.50×) | 100 | – | failed | – |"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
