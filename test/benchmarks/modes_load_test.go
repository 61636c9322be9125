package benchmarks

import (
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/interlock-go/lock"
)

// modeLoad is a workload of BenchmarkModes.
type modeLoad struct {
	label  string // its column on the page
	unit   string
	isTime bool // otherwise it measures a rate
	run    func(ctx context.Context, e *entry, size scale) (float64, error)
}

// scale is the size of a workload.
type scale struct {
	factor int // multiplies the callers, or the crowd
	pace   int // multiplies the times: a process takes longer than a call
}

var modeLoads = []modeLoad{
	{"one caller", "ms", true, oneCaller},
	{"32 callers", "locks/s", false, manyCallers},
	{"a busy name", "locks/s", false, busyName},
	{"a crowd", "orders/s", false, modeCrowd},
}

var (
	libraryScales = []scale{{factor: 1, pace: 1}, {factor: 10, pace: 1}}
	commandScales = []scale{{factor: 1, pace: 5}}
)

// modeLockers is how many Lockers share a busy name or a crowd.
const modeLockers = 8

// oneCaller returns the median time of Acquire and Release.
func oneCaller(ctx context.Context, e *entry, s scale) (float64, error) {
	names := manyNames(e.lock, 2*s.factor)
	var took []float64
	var end time.Time
	for i := 0; i <= len(names) || time.Now().Before(end); i++ {
		if i == len(names) { // each name has been used once
			took, end = nil, time.Now().Add(sized(100*time.Millisecond*time.Duration(s.pace), 0))
		}
		began := time.Now()
		if err := e.pair(ctx, names[i%len(names)]); err != nil {
			return 0, err
		}
		took = append(took, micros(time.Since(began))/1e3)
	}
	return median(took), nil
}

// manyCallers counts each lock of a cart.
func manyCallers(ctx context.Context, e *entry, s scale) (float64, error) {
	names := slices.Collect(slices.Chunk(manyNames(e.lock, sized(32, 2)*s.factor), 1))
	if s.pace == 1 { // a Locker makes its connections
		if _, err := e.callAtOnce(ctx, names, func(done int) bool { return done == 0 }); err != nil {
			return 0, err
		}
	}
	began := time.Now()
	pairs, err := e.callAtOnce(ctx, names, func(done int) bool { return done == 0 || time.Since(began) < sized(200*time.Millisecond, 0) })
	if c, ok := e.clients[0].(modeClient); ok && c.kind == cart {
		pairs *= int64(usualCart * c.size)
	}
	return float64(pairs) / time.Since(began).Seconds(), err
}

func busyName(ctx context.Context, e *entry, s scale) (float64, error) {
	callers := &entry{clients: slices.Repeat(e.clients, s.factor), lock: e.lock + ":busy", rtt: e.rtt}
	sum, err := callers.scramble(ctx, sized(400*time.Millisecond, 1), holdTime)
	return sum.total / sum.took.Seconds(), err
}

func modeCrowd(ctx context.Context, e *entry, s scale) (float64, error) {
	const usualRate = 60
	timeout := 250 * time.Millisecond * time.Duration(s.pace)
	l := &hotLock{name: e.lock + ":crowd", crowd: crowd{work: holdTime, timeout: timeout, count: 500 * time.Millisecond, shared: e.shared}}
	if s.factor > 1 { // until the first buyers time out
		l.warmUp = timeout
	}
	return l.sell(ctx, e.clients, usualRate*float64(s.factor)/float64(s.pace))
}

// idleCarts has the prefixes of articles that no cart has at the moment. Carts reuse them, as the
// other modes reuse their names.
var idleCarts = sync.Pool{New: func() any { return new("article:" + rand.Text()) }}

// takeCart acquires name, and other articles that nobody else wants.
func takeCart(ctx context.Context, l lock.Locker, name string, articles int) (hold, error) {
	prefix := idleCarts.Get().(*string)
	hs, err := lock.All(ctx, l, append(manyNames(*prefix, articles-1), name))
	return cartHold{hs, prefix}, err
}

type cartHold struct {
	lock.Handles

	prefix *string
}

func (h cartHold) Release(ctx context.Context) error {
	defer idleCarts.Put(h.prefix)
	return h.Handles.Release(ctx)
}

// modesTable has two columns for each load and scale: the figure, and its ratio to the plain mode's.
func modesTable(name string, targets []target, scales []scale) *table {
	t := &table{name: name}
	for _, target := range targets {
		t.modes = append(t.modes, target.mode)
		t.rows = append(t.rows, target.contestant())
	}
	for _, load := range modeLoads {
		for _, s := range scales {
			title := fmt.Sprintf("%s ×%d", load.label, s.factor)
			format := "%.0f"
			if load.isTime {
				format = "%.1f"
			}
			t.columns = append(t.columns, column{title: title + " " + load.unit, format: format},
				column{title: title + " ratio", format: "%.2f", of: interlock.name})
		}
	}
	return t
}

// measureModes runs each load at each scale. clients returns those of the target at index i.
func measureModes(b *testing.B, t *table, scales []scale, clients func(i int, s scale) []client) {
	entries := make([]*entry, len(t.rows))
	for i, row := range t.rows {
		shared := t.modes[i].kind == reader || t.modes[i].kind == semaphore
		entries[i] = &entry{contestant: row, rtt: chosenRTT, lock: rand.Text(), shared: shared}
	}
	r := &result{table: t, rtt: chosenRTT, rows: t.rows}
	inTurns(b, r, entries, func(_ context.Context, e *entry) (values []float64, _ error) {
		ctx, cancel := context.WithTimeout(b.Context(), 2*time.Minute)
		defer cancel()
		for _, load := range modeLoads {
			for _, s := range scales {
				name := e.lock + ":" + strconv.Itoa(s.factor) // a semaphore of another size needs another name
				scaled := &entry{clients: clients(slices.Index(entries, e), s), lock: name, rtt: e.rtt, shared: e.shared}
				value, err := load.run(ctx, scaled, s)
				if err != nil {
					return nil, fmt.Errorf("%s ×%d: %w", load.label, s.factor, err)
				}
				values = append(values, value)
			}
		}
		return values, nil
	})
}

func measureLibrary(b *testing.B, store string, targets []target) {
	lockers := make([][]client, len(targets))
	for i, t := range targets {
		for range modeLockers {
			lockers[i] = append(lockers[i], modeClient{l: t.open(b)})
		}
		(&entry{clients: lockers[i]}).keepInUse(b)
	}
	age()
	measureModes(b, modesTable(store+"Modes", targets, libraryScales), libraryScales, func(i int, s scale) (clients []client) {
		for _, c := range lockers[i] {
			clients = append(clients, modeClient{c.(modeClient).l, targets[i].kind, s.factor})
		}
		return clients
	})
}
