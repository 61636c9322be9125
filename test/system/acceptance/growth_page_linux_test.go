package acceptance

import (
	"flag"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
)

var update = flag.Bool("update", false, "write what the growth benchmarks and TestSpread measure into docs/internals/growth.md")

var pageMu sync.Mutex

// publish writes cells into docs/internals/growth.md, if the run is to update it.
func publish(tb testing.TB, table string, key []string, column int, cells ...string) {
	const page = "../../../docs/internals/growth.md"
	if !*update {
		return
	}
	if testing.Short() {
		tb.Fatal("-update needs the full sizes: leave out -short")
	}
	pageMu.Lock()
	defer pageMu.Unlock()
	text, err := setCells(readFile(tb, page), table, key, column, cells)
	must(tb, err)
	writeFile(tb, page, text, 0o644)
}

// setCells replaces cells, from column on, in the table's row that starts with key. A new row
// follows the last one with the same first cell, or ends the table.
func setCells(page, table string, key []string, column int, cells []string) (string, error) {
	lines := strings.Split(page, "\n")
	begin := slices.IndexFunc(lines, func(line string) bool { return strings.HasPrefix(line, "<!-- "+table+":") })
	end := slices.Index(lines, "<!-- /"+table+" -->")
	if begin < 0 || end < begin+3 {
		return "", fmt.Errorf("no table between <!-- %s: … --> and <!-- /%[1]s -->", table)
	}
	row := slices.Repeat([]string{"–"}, strings.Count(lines[begin+1], "|")-1)
	copy(row, key)
	from, to := end, end
	for i := begin + 3; i < end; i++ {
		old := strings.Split(strings.Trim(lines[i], "| "), " | ")
		if slices.Equal(old[:len(key)], key) {
			row, from, to = old, i, i+1
			break
		}
		if old[0] == key[0] {
			from, to = i+1, i+1
		}
	}
	copy(row[column:], cells)
	return strings.Join(slices.Replace(lines, from, to, "| "+strings.Join(row, " | ")+" |"), "\n"), nil
}

func TestSetCells_KeepsOtherCells(t *testing.T) {
	const head, tail = "<!-- t: made -->\n| store | work | x | y |\n|---|---|---|---|\n", "<!-- /t -->\n"
	page := head + "| a | p | 1 | 2 |\n| b | p | 3 | 4 |\n" + tail
	for _, key := range [][]string{{"b", "p"}, {"a", "q"}, {"c", "p"}} {
		var err error
		page, err = setCells(page, "t", key, 3, []string{"9"})
		must(t, err)
	}
	if want := head + "| a | p | 1 | 2 |\n| a | q | – | 9 |\n| b | p | 3 | 9 |\n| c | p | – | 9 |\n" + tail; page != want {
		t.Errorf("got\n%s\nwant\n%s", page, want)
	}
}
