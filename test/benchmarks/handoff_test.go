package benchmarks

import (
	"context"
	"math/rand/v2"
	"testing"
	"time"
)

// ping is a round trip and nothing else, by which hand-offs are measured.
var ping = contestant{name: "bare: a round trip (PING)", open: func(_ context.Context, addr string, o options) (client, error) {
	return &bareClient{c: newGoRedis(addr, o), o: o}, nil
}, endless: true, once: pingOnce}

var handOffTable = &table{
	name: "RedisHandOff",
	columns: []column{
		{title: "p50 µs", format: "%.0f"},
		{title: "round trips", format: "%.1f", of: ping.name},
	},
	rows: []contestant{ping, baton, interlock, redislockPeer, redsyncPeer, rueidislockPeer},
}

// These are the hand-offs to a waiter that has waited for longWait more. By then etcd serves the
// watch of concurrency.Mutex at once, and Interlock's waiter may need another request.
var (
	redisLongWait   = afterLongWait(handOffTable)
	redlockLongWait = afterLongWait(redlockHandOff)
	etcdLongWait    = afterLongWait(etcdHandOffTable)
	zkLongWait      = afterLongWait(zkHandOffTable)
	pgLongWait      = afterLongWait(pgHandOffTable)
)

const longWait = 150 * time.Millisecond

func afterLongWait(t *table) *table {
	return &table{name: t.name + "LongWait", columns: t.columns, rows: t.rows, hold: longWait}
}

// handOff is the time from the start of a Release to the return of
// Acquire in the one other client, which waits.
func handOff(t *table) workload {
	return workload{table: t, clients: 2, callers: 1, measure: measureHandOff}
}

func measureHandOff(b *testing.B, r *result, entries []*entry) {
	perRound := sized(5, 1)
	if r.rtt == near {
		perRound = sized(31, 1) // with polling, single hand-offs differ widely
	}
	for _, e := range entries {
		e.prepare(b)
		e.extraRest = r.hold
	}
	inTurns(b, r, entries, func(ctx context.Context, e *entry) ([]float64, error) {
		once := handOver
		if e.once != nil {
			once = e.once
		}
		took := make([]float64, perRound)
		for i := range took {
			d, err := once(e.context(ctx), e, i%2)
			if err != nil {
				return nil, err
			}
			took[i] = micros(d)
		}
		return []float64{median(took)}, nil
	})
}

// pingOnce comes after a rest, as the hand-off does: a connection and a machine
// that have just been used are faster.
func pingOnce(ctx context.Context, e *entry, from int) (time.Duration, error) {
	e.rest()
	c := e.clients[from].(*bareClient).c //nolint:forcetypeassert // ping's
	began := time.Now()
	err := c.Ping(ctx).Err()
	return time.Since(began), err
}

// rest is long enough for the other client to have queued, and lets those that
// poll be anywhere in their pause.
func (e *entry) rest() { time.Sleep(e.extraRest + 2*pollEvery + 8*e.rtt + rand.N(pollEvery+e.rtt)) }

func handOver(ctx context.Context, e *entry, from int) (time.Duration, error) {
	type got struct {
		hold hold
		at   time.Time
		err  error
	}
	h, err := e.clients[from].acquire(ctx, e.lock)
	if err != nil {
		return 0, err
	}
	waiter := make(chan got, 1)
	go func() {
		next, err := e.clients[1-from].acquire(ctx, e.lock)
		waiter <- got{next, time.Now(), err}
	}()
	e.rest()
	began := time.Now()
	if err := h.Release(ctx); err != nil {
		return 0, err
	}
	next := <-waiter
	if next.err != nil {
		return 0, next.err
	}
	return next.at.Sub(began), next.hold.Release(ctx)
}
