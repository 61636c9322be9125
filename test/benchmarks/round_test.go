package benchmarks

import (
	"context"
	"strings"
	"testing"
	"time"
)

// entry is a contestant with clients of its own.
type entry struct {
	contestant
	clients []client
	wire    wire
	rtt     time.Duration
	lock    string // the name for which its clients contend
	shared  bool   // several of its callers may hold a lock together

	extraRest time.Duration // before a hand-off
}

// preparer is a client whose locks need something beforehand.
type preparer interface {
	prepare(ctx context.Context, name string) error
}

// prepare makes what a contestant's contended lock needs beforehand.
func (e *entry) prepare(b *testing.B) {
	if c, ok := e.clients[0].(preparer); ok {
		if err := c.prepare(context.Background(), e.lock); err != nil {
			b.Fatal(err)
		}
	}
}

// context returns the Context that the contestant is given in place of ctx.
func (e *entry) context(ctx context.Context) context.Context {
	if e.endless {
		return context.Background()
	}
	return ctx
}

// pair acquires and releases with the contestant's first client.
func (e *entry) pair(ctx context.Context, name string) error {
	ctx = e.context(ctx)
	h, err := e.clients[0].acquire(ctx, name)
	if err != nil {
		return err
	}
	return h.Release(ctx)
}

// patience bounds what a contestant may do in one go: some that poll, or miss a
// word, would wait for ever.
func (r *result) patience() time.Duration { return 10*time.Second + 500*r.rtt }

// turn is how long a contestant runs in one round, if slice is enough on loopback.
func (r *result) turn(slice time.Duration) time.Duration {
	return sized(slice+30*r.rtt, 10*time.Millisecond)
}

// sized returns short with -short, which only shows that a benchmark works.
func sized[T any](full, short T) T {
	if testing.Short() {
		return short
	}
	return full
}

// warmUp lets each contestant make its connections and fill its caches.
func warmUp(b *testing.B, r *result, entries []*entry, work func(ctx context.Context, e *entry) error) {
	for _, e := range entries {
		ctx, cancel := context.WithTimeout(context.Background(), r.patience())
		err := work(ctx, e)
		cancel()
		if err != nil {
			e.failed(b, err)
		}
	}
}

// failed ends the benchmark only if the contestant is Interlock.
func (e *entry) failed(b *testing.B, err error) {
	if strings.HasPrefix(e.name, interlock.name) {
		b.Fatalf("%s: %v", e.name, err)
	}
	b.Logf("%s: %v", e.name, err)
}

// inTurns runs rounds until the benchmark has had enough, and enters what slice
// measured; who begins changes from one to the next. That another library
// failed is told and leaves a gap.
func inTurns(b *testing.B, r *result, entries []*entry, slice func(ctx context.Context, e *entry) ([]float64, error)) {
	for first := 0; b.Loop(); first++ {
		for i := range entries {
			e := entries[(first+i)%len(entries)]
			ctx, cancel := context.WithTimeout(context.Background(), r.patience())
			values, err := slice(ctx, e)
			cancel()
			if err != nil {
				e.failed(b, err)
				r.skip(e.name)
			} else {
				r.add(e.name, values...)
			}
		}
	}
	r.report(b)
}
