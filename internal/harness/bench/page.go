package bench

import (
	_ "embed"
	"fmt"
	"html/template"
	"io"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/interlock-go/lock/evaluate"
	"github.com/interlock-go/lock/internal/feature/benchtable"
)

//go:embed page.html
var pageSource string

var pageTemplate = template.Must(template.New("page").Parse(pageSource))

// colors is how many the page's style has for stores.
const colors = 8

// page has what the template shows. Positions in its charts are percentages.
type page struct {
	Made    string
	Table   benchtable.Table
	SameURL []string
	Stores  []column

	Latency, Recovery, Failover *barChart
	Throughput                  *lineChart
}

// column is one store on the page.
type column struct {
	evaluate.Result

	Server string
	Color  int
	Turns  *turnChart
}

// WritePage writes r as one file, which has no scripts and loads nothing.
func (r *Report) WritePage(w io.Writer) error {
	o := r.Options
	p := page{
		Made:    fmt.Sprintf("%s · %s · %d rounds of %v · %d callers", time.Now().Format("2 January 2006"), r.Host, o.Rounds, o.For, o.Callers),
		Table:   benchtable.New(r.Results, r.Ties, o.Callers),
		SameURL: r.twinNotes(),
		Latency: new(barChart), Recovery: new(barChart), Failover: new(barChart),
	}
	for i, x := range r.Results {
		c := column{Result: x, Server: o.Servers[x.Name], Color: i % colors, Turns: newTurnChart(r.Turns[x.Name])}
		p.Stores = append(p.Stores, c)
		p.Latency.add(x.Name, c.Color, x.P50, x.P99)
		p.Latency.add(x.Name+benchtable.TokenSuffix, c.Color, x.TokenP50, x.TokenP99)
		p.Recovery.add(x.Name, c.Color, x.Recovery, x.TTL)
		if x.Failover != nil {
			p.Failover.add(x.Name, c.Color, x.Failover.Outage)
		}
	}
	p.Throughput = newLineChart(p.Stores, r.Rates)
	return pageTemplate.Execute(w, p)
}

// barChart has a group of bars for each store.
type barChart struct {
	Groups  []barGroup
	longest time.Duration
}

type barGroup struct {
	Name  string
	Color int
	Bars  []time.Duration
}

// add leaves out a store whose first figure was not measured.
func (c *barChart) add(name string, color int, figures ...time.Duration) {
	if figures[0] > 0 {
		c.Groups = append(c.Groups, barGroup{name, color, figures})
		c.longest = max(c.longest, slices.Max(figures))
	}
}

// Width returns the length of a bar.
func (c *barChart) Width(d time.Duration) string { return percent(float64(d), float64(c.longest)) }

// Label returns the text beside a bar.
func (*barChart) Label(d time.Duration) string { return benchtable.FormatDuration(d) }

func percent(part, whole float64) string { return fmt.Sprintf("%.2f%%", 100*part/whole) }

// lineChart shows how much more callers get done.
type lineChart struct {
	Segments     []segment
	XAxis, YAxis []tick
}

// yTicks is the most intervals on the axis of rates.
const yTicks = 5

type segment struct {
	Color          int
	X1, Y1, X2, Y2 string
}

type tick struct{ At, Label string }

// newLineChart returns nil if no store has two rates. A failed store may lack some numbers of callers.
func newLineChart(stores []column, rates map[string][]evaluate.Rate) *lineChart {
	stores = slices.DeleteFunc(slices.Clone(stores), func(s column) bool { return s.Failed != nil || len(rates[s.Name]) < 2 })
	highest := 0.0
	for _, s := range stores {
		for _, r := range rates[s.Name] {
			highest = max(highest, r.PerSecond)
		}
	}
	if highest == 0 {
		return nil
	}
	gap := roundUp(highest / yTicks)
	highest = gap * math.Ceil(highest/gap)
	steps := rates[stores[0].Name]
	x := func(step int) string { return percent(float64(step), float64(len(steps)-1)) }
	y := func(rate float64) string { return percent(highest-rate, highest) }
	c := new(lineChart)
	for i, r := range steps {
		c.XAxis = append(c.XAxis, tick{x(i), strconv.Itoa(r.Callers)})
	}
	for rate := 0.0; rate < highest+gap/2; rate += gap {
		c.YAxis = append(c.YAxis, tick{y(rate), benchtable.FormatRate(rate)})
	}
	for _, s := range stores {
		line := rates[s.Name]
		for i := 1; i < len(line); i++ {
			c.Segments = append(c.Segments, segment{s.Color, x(i - 1), y(line[i-1].PerSecond), x(i), y(line[i].PerSecond)})
		}
	}
	return c
}

// roundUp returns the next number that has only one significant digit.
func roundUp(v float64) float64 {
	unit := math.Pow(10, math.Floor(math.Log10(v)))
	return unit * math.Ceil(v/unit)
}

// turnChart shows who held the lock: a row for each caller, a box for each hold.
type turnChart struct {
	Callers []callerRow
	End     string
}

type callerRow struct {
	Number int
	Holds  []box
}

type box struct{ Left, Width string }

func newTurnChart(turns []evaluate.Turn) *turnChart {
	if len(turns) == 0 {
		return nil
	}
	end := turns[len(turns)-1].To
	c := &turnChart{End: benchtable.FormatDuration(end)}
	for _, t := range turns {
		for len(c.Callers) <= t.Caller {
			c.Callers = append(c.Callers, callerRow{Number: len(c.Callers) + 1})
		}
		row := &c.Callers[t.Caller]
		row.Holds = append(row.Holds, box{percent(float64(t.From), float64(end)), percent(float64(t.To-t.From), float64(end))})
	}
	return c
}
