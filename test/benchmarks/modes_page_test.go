package benchmarks

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// modesPageTable has a row for each mode. A cell shows how many times slower than the plain URL the
// mode is on its worst store. It is empty unless all stores of the mode were measured.
func modesPageTable(all results) pageTable {
	t := pageTable{heading: "Modes", columns: []string{"round trips"}}
	for _, load := range modeLoads {
		t.columns = append(t.columns, load.label)
	}
	t.columns = append(t.columns, "the command")
	var names []string
	for _, s := range storeModes {
		for _, m := range s.modes[1:] {
			if !slices.Contains(names, m.name) {
				names = append(names, m.name)
				t.rows = append(t.rows, modeRow(all, m))
			}
		}
	}
	return t
}

func modeRow(all results, m mode) []string {
	row := []string{m.name, strconv.Itoa(m.roundTrips)}
	for i, load := range modeLoads {
		var cells []string
		for k := range libraryScales {
			cells = append(cells, worstSlowdown(all, m, "Modes", load, 2*(i*len(libraryScales)+k)+1))
		}
		if slices.Contains(cells, "") {
			cells = nil
		}
		row = append(row, strings.Join(cells, " → "))
	}
	return append(row, worstSlowdown(all, m, "ModesCommand", modeLoads[0], 1))
}

// worstSlowdown reads the ratios in one column of the tables whose names end in suffix.
func worstSlowdown(all results, m mode, suffix string, load modeLoad, column int) string {
	worst := 0.0
	for _, s := range storeModes {
		if !slices.ContainsFunc(s.modes, func(other mode) bool { return other.name == m.name }) {
			continue
		}
		i := slices.IndexFunc(all, func(r *result) bool { return r.name == s.name+suffix && r.rtt == near })
		if i < 0 {
			return ""
		}
		if all[i].samples[m.contestant().name] == nil {
			return "–"
		}
		ratio := all[i].value(m.contestant().name, column)
		if !load.isTime {
			ratio = 1 / ratio
		}
		worst = max(worst, ratio)
	}
	return fmt.Sprintf("%.1f", worst)
}
