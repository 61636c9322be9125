package torture

import (
	"slices"
	"strings"
	"testing"
)

// checkPage verifies that both timelines have an axis and stay in bounds, and returns the page.
func checkPage(t *testing.T, r *Report) string {
	t.Helper()
	for _, chart := range []*timeline{r.detail(), r.overview(r.detail())} {
		if n := len(chart.Ticks); n < 2 || n > 6 {
			t.Errorf("%s has %d ticks", chart.Title, n)
		}
		for _, row := range append(chart.Rows, row{Bars: chart.Ticks}) {
			for _, b := range row.Bars {
				if !(b.Left >= 0 && b.Width >= 0 && b.Left+b.Width < 100.001) {
					t.Errorf("%s: %+v is out of bounds", chart.Title, b)
				}
			}
		}
	}
	var page strings.Builder
	if err := r.WritePage(&page); err != nil {
		t.Fatal(err)
	}
	for _, bad := range []string{"<script", "src=", "href=", "ZgotmplZ"} {
		if strings.Contains(page.String(), bad) {
			t.Errorf("the page contains %q", bad)
		}
	}
	return page.String()
}

func TestPageOfLongRunIsSmall(t *testing.T) {
	h := history{until: s(3602)}
	for n := range 36_000 {
		at := 1 + float64(n)/10
		h.holds = append(h.holds, held("c1-beef", at, at, at+0.05))
		if n%100 == 0 {
			h.faults = append(h.faults, fault{from: s(at), to: s(at + 3), kind: "stop", client: "c1"})
		}
	}
	r := h.count()
	for _, r.Violations = range [][]Violation{nil, {{What: "a leak"}}, slices.Repeat([]Violation{{What: "<script>", at: s(3700)}}, 5000)} {
		if page := checkPage(t, r); len(page) > 100_000 || !strings.Contains(page, ">3000s<") || !strings.Contains(page, "held by c1<") {
			t.Errorf("with %d violations the page has %d bytes, or lacks its axis or legend", len(r.Violations), len(page))
		}
	}
}

func TestPageStacksConflictingHolders(t *testing.T) {
	h := history{until: s(600), holds: []*hold{held("c0", 1, 1, 2), held("c1", 500, 500, 502), held("c2", 501, 501.9, 503)}}
	r := h.judge()
	checkPage(t, r)
	if rows := r.detail().Rows; len(rows) != 2 || rows[0].Bars[0].Class != "p1 involved" || rows[1].Bars[0].Class != "p2 involved" {
		t.Errorf("got %+v, want a marked row for each holder", rows)
	}
}
