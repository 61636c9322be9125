package benchmarks

import (
	"context"
	"crypto/rand"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock/internal/testrig/expect"
)

// minAge is the age of a Locker when its measurement begins. A new one has a new session or lease,
// which can save requests that a running service has to send.
const minAge = 10 * time.Second

// age lets the Lockers that are open reach minAge.
func age() { time.Sleep(sized(minAge, 0)) }

// workload is one benchmark on a store.
type workload struct {
	table   *table
	clients int // of each contestant
	callers int // of each client
	measure func(b *testing.B, r *result, entries []*entry)
}

// runWorkloads runs each workload on the store at addr, as a sub-benchmark for each round-trip time.
// It opens all their Lockers first, so that they age together.
func runWorkloads(b *testing.B, addr string, workloads ...workload) {
	var runs []func()
	for _, w := range workloads {
		for _, rtt := range w.table.rtts() {
			runs = append(runs, w.openLockers(b, behindProxies(b, addr, rtt), rtt))
		}
	}
	age()
	for _, run := range runs {
		run()
	}
}

// openLockers opens Interlock's clients. run adds the other contestants, measures, and closes all.
func (w workload) openLockers(b *testing.B, addr string, rtt time.Duration) (run func()) {
	rows := w.table.rowsAt(rtt)
	ours := make(map[string]*entry)
	for _, row := range rows {
		if strings.HasPrefix(row.name, interlock.name) {
			ours[row.name] = w.enter(b, row, addr, rtt)
			ours[row.name].keepInUse(b)
		}
	}
	return func() {
		name := strings.TrimPrefix("Benchmark"+w.table.name, b.Name())
		b.Run(name+"/"+rttName(rtt), func(b *testing.B) {
			entries := make([]*entry, len(rows))
			for i, row := range rows {
				entries[i] = ours[row.name]
				if entries[i] == nil {
					entries[i] = w.enter(b, row, addr, rtt)
				}
			}
			w.measure(b, &result{table: w.table, rtt: rtt, rows: rows}, entries)
		})
		for _, e := range ours {
			e.close(b)
		}
	}
}

// enter opens a contestant's clients. If the table has a column for it, their requests are counted.
func (w workload) enter(b *testing.B, row contestant, addr string, rtt time.Duration) *entry {
	e := &entry{contestant: row, rtt: rtt, lock: "contended:" + rand.Text()}
	o := options{ttl: defaultTTL, rtt: rtt, callers: w.callers}
	if w.table.counts() {
		o.dial = e.wire.dial
	}
	e.connect(b, addr, w.clients, o)
	return e
}

// connect opens n clients, which last until close or the end of b.
func (e *entry) connect(b *testing.B, addr string, n int, o options) {
	b.Cleanup(func() { e.close(b) })
	for range n {
		c, err := e.open(context.Background(), addr, o)
		if err != nil {
			b.Fatalf("%s: %v", e.name, err)
		}
		e.clients = append(e.clients, c)
	}
}

// keepInUse has each client hold a lock until it is closed. A Locker without one would replace its
// session or lease, and so be new again.
func (e *entry) keepInUse(b *testing.B) {
	for _, c := range e.clients {
		_, err := c.acquire(expect.Context(b), "kept:"+rand.Text())
		expect.OK(b, err)
	}
}

func (e *entry) close(b *testing.B) {
	for _, c := range e.clients {
		if err := c.close(); err != nil {
			b.Errorf("%s: close: %v", e.name, err)
		}
	}
	e.clients = nil
}
