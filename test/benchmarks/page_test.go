package benchmarks

import (
	"cmp"
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/interlock-go/lock/internal/testrig/expect"
)

var update = flag.Bool("update", false, "write what the benchmarks measure into "+page)

const page = "../../docs/internals/speed.md"

// section is one store's table in the page, at the round-trip time near.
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
		{"Hand-off after a long wait, µs", redisLongWait, "p50 µs"},
		{"Contended, locks/s", holdTable, "acquisitions/s"},
		{"Contended, longest wait, ms", holdTable, "longest wait ms"},
		{"Contended, fairness", holdTable, "Jain's index"},
		{"Contended, requests per lock", holdTable, "requests each"},
		saleRow(redisSale, 1), saleRow(redisSale, 2),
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
		{"Hand-off, µs", redlockHandOff, "p50 µs"},
		{"Hand-off after a long wait, µs", redlockLongWait, "p50 µs"},
		{"Contended, locks/s", redlockHold, "acquisitions/s"},
		{"Contended, longest wait, ms", redlockHold, "longest wait ms"},
		{"Contended, fairness", redlockHold, "Jain's index"},
		{"Contended, requests per lock", redlockHold, "requests each"},
		saleRow(redlockSale, 1), saleRow(redlockSale, 2),
		{"No hold, locks/s", redlockCrowd, "acquisitions/s"},
		{"No hold, longest wait, ms", redlockCrowd, "longest wait ms"},
	}},
	{"Raw keys on Redis", []string{"interlock", "redsync", "bsm/redislock"}, rawKeysRows(rawRedisTable)},
	{"Raw keys on Redlock", []string{"interlock", "redsync"}, rawKeysRows(rawRedlockTable)},
	{"etcd", []string{"interlock", "bare", "concurrency.Mutex"}, []pageRow{
		{"Latency, µs", etcdPairTable, "p50 µs"},
		{"Allocations", etcdPairTable, "allocations"},
		{"32 callers, locks/s", etcdCallersTable, "pairs/s"},
		{"128 callers, locks/s", etcdCrowdTable, "pairs/s"},
		{"Hand-off, µs", etcdHandOffTable, "p50 µs"},
		{"Hand-off after a long wait, µs", etcdLongWait, "p50 µs"},
		{"Contended, locks/s", etcdHoldTable, "acquisitions/s"},
		{"Contended, longest wait, ms", etcdHoldTable, "longest wait ms"},
		{"Contended, fairness", etcdHoldTable, "Jain's index"},
		saleRow(etcdSale, 1), saleRow(etcdSale, 2),
		{"No hold, locks/s", etcdContendedTable, "acquisitions/s"},
		{"No hold, longest wait, ms", etcdContendedTable, "longest wait ms"},
	}},
	{"ZooKeeper", []string{"interlock", "bare", "zk.Lock"}, []pageRow{
		{"Latency, µs", zkPairTable, "p50 µs"},
		{"Allocations", zkPairTable, "allocations"},
		{"32 callers, locks/s", zkCallersTable, "pairs/s"},
		{"128 callers, locks/s", zkCrowdTable, "pairs/s"},
		{"Hand-off, µs", zkHandOffTable, "p50 µs"},
		{"Hand-off after a long wait, µs", zkLongWait, "p50 µs"},
		{"Contended, locks/s", zkHoldTable, "acquisitions/s"},
		{"Contended, longest wait, ms", zkHoldTable, "longest wait ms"},
		{"Contended, fairness", zkHoldTable, "Jain's index"},
		saleRow(zkSale, 1), saleRow(zkSale, 2),
		{"No hold, locks/s", zkContendedTable, "acquisitions/s"},
		{"No hold, longest wait, ms", zkContendedTable, "longest wait ms"},
	}},
	{"Postgres", []string{"interlock", "bare", "go-pglock"}, []pageRow{
		{"Latency, µs", pgPairTable, "p50 µs"},
		{"Allocations", pgPairTable, "allocations"},
		{"Latency with a token, µs", pgTokenTable, "p50 µs"},
		{"32 callers, locks/s", pgCallersTable, "pairs/s"},
		{"128 callers, locks/s", pgCrowdTable, "pairs/s"},
		{"Hand-off, µs", pgHandOffTable, "p50 µs"},
		{"Hand-off after a long wait, µs", pgLongWait, "p50 µs"},
		{"Contended, locks/s", pgHoldTable, "acquisitions/s"},
		{"Contended, longest wait, ms", pgHoldTable, "longest wait ms"},
		{"Contended, fairness", pgHoldTable, "Jain's index"},
		saleRow(pgSale, 1), saleRow(pgSale, 2),
		{"No hold, locks/s", pgContendedTable, "acquisitions/s"},
		{"No hold, longest wait, ms", pgContendedTable, "longest wait ms"},
		{"No hold, 3,000 other locks, locks/s", pgBesideTable, "acquisitions/s"},
	}},
	{"SQL table", []string{"interlock", "bare"}, []pageRow{
		{"Latency, µs", sqlPairTable, "p50 µs"},
		{"Allocations", sqlPairTable, "allocations"},
		{"32 callers, locks/s", sqlCallersTable, "pairs/s"},
		{"Hand-off, µs", sqlHandOffTable, "p50 µs"},
		{"Contended, locks/s", sqlHoldTable, "acquisitions/s"},
		{"Contended, longest wait, ms", sqlHoldTable, "longest wait ms"},
		{"Contended, fairness", sqlHoldTable, "Jain's index"},
	}},
	{"Kubernetes", []string{"interlock", "client-go"}, []pageRow{
		{"Next leader, ms", kubeLeaderTable, "p50 ms"},
	}},
	{"S3", []string{"interlock", "bare"}, []pageRow{
		{"Latency, µs", s3PairTable, "p50 µs"},
		{"Allocations", s3PairTable, "allocations"},
		{"32 callers, locks/s", s3CallersTable, "pairs/s"},
	}},
	{"MongoDB", []string{"interlock", "bare"}, []pageRow{
		{"Latency, µs", mongoPairTable, "p50 µs"},
		{"Allocations", mongoPairTable, "allocations"},
		{"32 callers, locks/s", mongoCallersTable, "pairs/s"},
	}},
}

func onPage(t *table) bool {
	return t.modes != nil || slices.ContainsFunc(sections, func(s section) bool {
		return slices.ContainsFunc(s.rows, func(r pageRow) bool { return r.table == t })
	})
}

func (r pageRow) index() int {
	return slices.IndexFunc(r.table.columns, func(c column) bool { return c.title == r.column })
}

// cells returns the row's label, and a cell for each library.
func (r pageRow) cells(all results, libraries []string) []string {
	cells := append([]string{r.label}, make([]string, len(libraries))...)
	t, i := all.find(r.table, near), r.index()
	if r.table == heldTable {
		t = all.find(r.table, loopback)
	}
	if t == nil {
		return cells
	}
	for column, library := range libraries {
		cell := "–"
		if n := slices.IndexFunc(t.rows, func(c contestant) bool { return strings.HasPrefix(c.name, library) }); n >= 0 {
			cell = t.cell(t.rows[n].name, i)
		}
		if library == interlock.name && i+1 < len(t.columns) && t.columns[i+1].of != "" {
			cell += " (" + t.cell(library, i+1) + "×)"
		}
		cells[1+column] = cell
	}
	return cells
}

// pageTable is the table under a heading. A row starts with its label, and a cell is empty if
// it was not measured.
type pageTable struct {
	heading string
	columns []string
	rows    [][]string
}

func pageTables(all results) []pageTable {
	tables := summary(all)
	for _, s := range sections {
		t := pageTable{heading: s.heading, columns: s.libraries}
		for _, r := range s.rows {
			t.rows = append(t.rows, r.cells(all, s.libraries))
		}
		tables = append(tables, t)
	}
	return append(tables, modesPageTable(all), hotPageTable(all))
}

// updatePage replaces the cells that were measured. It fails unless the page has exactly the
// rows and columns of tables.
func updatePage(text string, tables []pageTable) (string, error) {
	lines := strings.Split(text, "\n")
	for _, t := range tables {
		rest := lines[slices.Index(lines, "## "+t.heading)+1:]
		header := slices.Index(rest, "| | "+strings.Join(t.columns, " | ")+" |")
		if header < 0 || slices.Index(rest[header:], "") != 2+len(t.rows) {
			return "", fmt.Errorf("%s, %s: want %d rows with the columns %q", page, t.heading, len(t.rows), t.columns)
		}
		rows := rest[header+2:]
		for i, row := range t.rows {
			cells := strings.Split(strings.Trim(rows[i], "| "), " | ")
			if cells[0] != row[0] || len(cells) != len(row) {
				return "", fmt.Errorf("%s, %s: row %d must be %q, with %d cells", page, t.heading, i+1, row[0], len(row))
			}
			for column, cell := range row {
				cells[column] = cmp.Or(cell, cells[column])
			}
			rows[i] = "| " + strings.Join(cells, " | ") + " |"
		}
	}
	return strings.Join(lines, "\n"), nil
}

func writePage() error {
	old, err := os.ReadFile(page)
	if err != nil {
		return err
	}
	text, err := updatePage(string(old), pageTables(measured))
	if err != nil {
		return err
	}
	return os.WriteFile(page, []byte(text), 0o666)
}

// TestPage checks the page's rows and columns.
func TestPage(t *testing.T) {
	text, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := updatePage(string(text), pageTables(nil)); err != nil {
		t.Error(err)
	}
	for _, s := range sections {
		for _, r := range s.rows {
			if r.index() < 0 {
				t.Errorf("%s has no column %q", r.table.name, r.column)
			}
		}
	}
}

func TestPageRow(t *testing.T) {
	rates := &table{columns: callersColumns(bare), rows: []contestant{bare, interlock, redsyncPeer}}
	r := &result{table: rates, rtt: near, rows: rates.rows}
	r.add(bare.name, 100)
	r.add(interlock.name, 150)
	r.skip(redsyncPeer.name)
	got := pageRow{"Rate", rates, "pairs/s"}.cells(results{r}, sections[0].libraries)
	if want := []string{"Rate", "150 (1.50×)", "100", "–", "failed", "–"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestUpdatePage_ChangesOnlyMeasuredCells(t *testing.T) {
	r := &result{table: callersTable, rtt: far}
	r.add(bare.name, 800)
	r.add(interlock.name, 8)
	old, err := os.ReadFile(page)
	expect.OK(t, err)
	text, err := updatePage(string(old), pageTables(results{r}))
	expect.OK(t, err)
	before := strings.Split(string(old), "\n")
	var changed []string
	for i, line := range strings.Split(text, "\n") {
		was := strings.Split(before[i], " | ")
		for column, cell := range strings.Split(line, " | ") {
			if cell != was[column] {
				changed = append(changed, cell)
			}
		}
	}
	if want := []string{"0.01", "200.0 (2.0)"}; !slices.Equal(changed, want) {
		t.Errorf("changed cells are %q, want %q", changed, want)
	}
}
