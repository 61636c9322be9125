package torture

import (
	"cmp"
	_ "embed"
	"fmt"
	"html/template"
	"io"
	"maps"
	"slices"
	"strings"
	"time"
)

//go:embed page.html
var pageSource string

var pageTemplate = template.Must(template.New("page").Parse(pageSource))

// These limits make the page's size independent of the length of the run.
const (
	overviewBins = 120
	maxListed    = 20               // violations
	maxLookBack  = 10 * time.Second // from a violation, in the detail
)

// timeline is a chart of the time from one moment to another. Positions are percentages, so
// that it fits any screen.
type timeline struct {
	from, to moment

	Title string
	Rows  []row
	Ticks []bar
}

type row struct {
	Label string
	Bars  []bar
}

type bar struct {
	Left, Width, Height float64
	Class, Text         string
}

// WritePage writes a self-contained HTML page with two timelines: the whole run, and the
// holds around the first violation, or else around the moment with the most faults.
func (r *Report) WritePage(w io.Writer) error {
	detail := r.detail()
	listed := r.Violations[:min(len(r.Violations), maxListed)]
	return pageTemplate.Execute(w, struct {
		*Report
		Summary          string
		Overview, Detail *timeline
		Processes        []string
		Listed           []Violation
		Unlisted         int
	}{r, r.summary(), r.overview(detail), detail, r.history.processes(), listed, len(r.Violations) - len(listed)})
}

// newTimeline returns an empty chart with at most six ticks, at round times since the start.
func (h *history) newTimeline(title string, from, to moment) *timeline {
	t := &timeline{Title: title, from: from, to: max(to, from+time.Millisecond)}
	step := time.Millisecond
	for i := 0; 6*step <= t.to-t.from; i++ {
		step = step * time.Duration([...]int{4, 5, 4}[i%3]) / 2 // 1, 2, 5, 10, …
	}
	for at := (from - h.began() + step - 1).Truncate(step); h.began()+at <= t.to; at += step {
		t.Ticks = append(t.Ticks, bar{Left: t.position(h.began() + at), Text: fmt.Sprintf("%.10gs", at.Seconds())})
	}
	return t
}

func (t *timeline) position(at moment) float64 {
	return 100 * float64(min(max(at, t.from), t.to)-t.from) / float64(t.to-t.from)
}

func (t *timeline) bar(from, to moment, class, text string) bar {
	return bar{t.position(from), t.position(to) - t.position(from), 100, class, text}
}

func (t *timeline) shows(from, to moment) bool { return from <= t.to && to >= t.from }

// overview draws histograms of the whole run, and marks the part that detail shows.
func (r *Report) overview(detail *timeline) *timeline {
	h := r.history
	t := h.newTimeline("Whole run", h.began(), max(h.until, detail.to))
	var grants, faults, violations [overviewBins]int
	bin := func(at moment) int { return min(int(t.position(at)*overviewBins/100), overviewBins-1) }
	for _, a := range h.holds {
		if a.got != 0 {
			grants[bin(a.got)]++
		}
	}
	for _, f := range h.faults {
		for i := bin(f.from); i <= bin(f.to); i++ {
			faults[i]++
		}
	}
	for _, v := range r.Violations {
		violations[bin(cmp.Or(v.at, t.to))]++ // leaks are found after the run
	}
	t.Rows = []row{
		histogram("grant", grants[:]), histogram("fault", faults[:]), histogram("violation", violations[:]),
		{"detail", []bar{t.bar(detail.from, detail.to, "window", detail.Title)}},
	}
	return t
}

func histogram(class string, counts []int) row {
	r := row{Label: class + "s"}
	width, highest := 100/float64(len(counts)), float64(slices.Max(counts))
	for i, n := range counts {
		if n > 0 {
			r.Bars = append(r.Bars, bar{float64(i) * width, width, 100 * float64(n) / highest, class, fmt.Sprintf("%s: %d", r.Label, n)})
		}
	}
	return r
}

// detail draws the holds of each lock, and the faults of each process.
func (r *Report) detail() *timeline {
	h := r.history
	t, v := r.detailWindow()
	processes := h.processes()
	locks, faults := map[string][]bar{}, map[string][]bar{}
	for _, a := range h.holds {
		if a.got == 0 || !t.shows(a.got, a.trust) {
			continue
		}
		class := fmt.Sprint("p", slices.Index(processes, processOf(a.client)))
		if slices.Contains(v.holds, a) {
			class += " involved"
		}
		label := "lock " + a.name
		locks[label] = append(locks[label], t.bar(a.got, a.trust, class, a.describe()+", "+brief(a.trust-a.got)))
	}
	for _, a := range v.additions {
		locks["counter"] = append(locks["counter"], t.bar(a.from, a.to, "grant involved", fmt.Sprintf("%s writes %d + 1", a.client, a.value)))
	}
	for _, f := range h.faults {
		if t.shows(f.from, f.to) {
			label := "fault " + cmp.Or(processOf(f.client), "all")
			faults[label] = append(faults[label], t.bar(f.from, f.to, "fault", f.kind+", "+brief(f.to-f.from)))
		}
	}
	t.Rows = append(stack(locks), stack(faults)...)
	return t
}

// detailWindow returns the empty chart for detail, and the violation that it shows, if any.
func (r *Report) detailWindow() (*timeline, Violation) {
	h := r.history
	if len(r.Violations) > 0 && r.Violations[0].at != 0 {
		v := r.Violations[0]
		from := v.at
		for _, a := range v.holds {
			from = min(from, cmp.Or(a.got, a.want))
		}
		for _, a := range v.additions {
			from = min(from, a.from)
		}
		from = max(from, v.at-maxLookBack)
		margin := max((v.at-from)/2, 100*time.Millisecond)
		return h.newTimeline("Detail: the first violation", max(h.began(), from-margin), v.at+margin), v
	}
	title, at, most := "Detail: the start", h.began(), 0
	for _, f := range h.faults {
		active := 0
		for _, g := range h.faults {
			if g.from <= f.from && f.from <= g.to {
				active++
			}
		}
		if active > most {
			title, at, most = "Detail: the most concurrent faults", f.from, active
		}
	}
	margin := min(max(time.Duration(r.TTL), time.Second), maxLookBack)
	return h.newTimeline(title, max(h.began(), at-margin), min(h.until, at+2*margin)), Violation{}
}

// stack gives each label as many rows as its bars need not to cover each other.
func stack(byLabel map[string][]bar) (all []row) {
	for _, label := range slices.Sorted(maps.Keys(byLabel)) {
		bars := byLabel[label]
		slices.SortStableFunc(bars, func(a, b bar) int { return cmp.Compare(a.Left, b.Left) })
		var rows []row
		for _, b := range bars {
			i := slices.IndexFunc(rows, func(r row) bool {
				last := r.Bars[len(r.Bars)-1]
				return last.Width <= b.Left-last.Left
			})
			if i < 0 {
				i, rows = len(rows), append(rows, row{})
			}
			rows[i].Bars = append(rows[i].Bars, b)
		}
		rows[0].Label = label
		all = append(all, rows...)
	}
	return all
}

// processOf drops the suffix that a client gets when it is restarted.
func processOf(client string) string {
	name, _, _ := strings.Cut(client, "-")
	return name
}

func (h *history) processes() []string {
	names := map[string]bool{}
	for _, a := range h.holds {
		names[processOf(a.client)] = true
	}
	return slices.Sorted(maps.Keys(names))
}
