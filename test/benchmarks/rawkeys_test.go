package benchmarks

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/go-redsync/redsync/v4"
	redsyncredis "github.com/go-redsync/redsync/v4/redis"
	redsyncgoredis "github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"golang.org/x/sync/errgroup"
)

// With raw keys Interlock replaces redsync or redislock, which keep their default or documented delays here.
var (
	rawRedisTable = &table{name: "RawKeysRedis", columns: rawKeysColumns(), rows: []contestant{
		rawKeysAt("redis://%s?raw_keys=true"), redsyncDefaults, pollingSlowly(redislockPeer),
	}}
	rawRedlockTable = &table{name: "RawKeysRedlock", columns: rawKeysColumns(), rows: []contestant{
		rawKeysAt("redlock://%s?raw_keys=true&quarantine=off"), redsyncDefaults,
	}}

	rawKeysRates = []float64{30, 100, 300}
	rawKeysCrowd = crowd{work: 2 * time.Millisecond, timeout: 3 * time.Second, count: 3 * time.Second}

	redsyncDefaults = contestant{name: "redsync", open: func(_ context.Context, addrs string, o options) (client, error) {
		clients := fiveClients(addrs, o)
		var pools []redsyncredis.Pool
		for _, c := range clients {
			pools = append(pools, redsyncgoredis.NewPool(c))
		}
		return redsyncDefaultClient{redsync.New(pools...), func() error { return closeAll(clients) }}, nil
	}}
)

func rawKeysAt(format string) contestant {
	return contestant{name: interlock.name, open: func(ctx context.Context, addr string, o options) (client, error) {
		return interlockURL.open(ctx, fmt.Sprintf(format, addr), o)
	}}
}

type redsyncDefaultClient struct {
	r       *redsync.Redsync
	closeIt func() error
}

// acquire tries until ctx ends, and not only 32 times.
func (c redsyncDefaultClient) acquire(ctx context.Context, name string) (hold, error) {
	m := c.r.NewMutex(name, redsync.WithTries(1<<20))
	return redsyncHold{m}, m.LockContext(ctx)
}

func (c redsyncDefaultClient) close() error { return c.closeIt() }

func rawKeysColumns() (columns []column) {
	for _, rate := range rawKeysRates {
		columns = append(columns, column{title: fmt.Sprintf("%v a second, orders/s", rate), format: "%.0f"})
	}
	return append(columns,
		column{title: "300 a second at three clients, orders/s", format: "%.0f"},
		column{title: "Mixed, 8 callers, the library's locks/s", format: "%.0f"},
		column{title: "Mixed, 8 callers, Interlock's locks/s", format: "%.0f"},
		column{title: "Mixed, 300 a second, the library's orders/s", format: "%.0f"},
		column{title: "Mixed, 300 a second, Interlock's orders/s", format: "%.0f"},
	)
}

func rawKeysRows(t *table) (rows []pageRow) {
	for _, c := range t.columns {
		rows = append(rows, pageRow{c.title, t, c.title})
	}
	return rows
}

func BenchmarkRawKeys(b *testing.B) {
	b.Run("Redis", func(b *testing.B) { runWorkloads(b, redisServer(b), replacing(rawRedisTable)) })
	b.Run("Redlock", func(b *testing.B) {
		_, addrs := fiveServers(b)
		runWorkloads(b, addrs, replacing(rawRedlockTable))
	})
}

// replacing measures each library alone, and then beside Interlock as in a mixed deploy.
func replacing(t *table) workload {
	return workload{table: t, clients: 3, callers: 1, measure: func(b *testing.B, r *result, entries []*entry) {
		ours := entries[0]
		sales := 0
		newName := func() string {
			sales++
			return fmt.Sprint(ours.lock, ":", sales)
		}
		inTurns(b, r, entries, func(_ context.Context, e *entry) (values []float64, err error) {
			sell := func(clients []client, rate float64) {
				if err == nil {
					values = append(values, 0)
					values[len(values)-1], err = (&hotLock{name: newName(), crowd: rawKeysCrowd}).sell(b.Context(), clients, rate)
				}
			}
			for _, rate := range rawKeysRates {
				sell(e.clients[:1], rate)
			}
			sell(e.clients, slices.Max(rawKeysRates))
			if err != nil {
				return nil, err
			}
			mixed, err := mixedDeploy(b.Context(), [2]client{e.clients[0], ours.clients[1]}, newName)
			return append(values, mixed...), err
		})
	}}
}

// mixedDeploy returns the rates of two clients on one name: first of callers that keep it busy, then of a crowd.
func mixedDeploy(ctx context.Context, clients [2]client, newName func() string) ([]float64, error) {
	rates := make([]float64, 4)
	var callers, buyers errgroup.Group
	name := newName()
	for i, c := range clients {
		callers.Go(func() error {
			side := &entry{clients: slices.Repeat([]client{c}, 4), lock: name, rtt: chosenRTT}
			slice := sized(rawKeysCrowd.count, 1)
			sum, err := side.scramble(ctx, slice, rawKeysCrowd.work)
			rates[i] = sum.total / slice.Seconds()
			return err
		})
	}
	if err := callers.Wait(); err != nil {
		return nil, err
	}
	name = newName()
	for i, c := range clients {
		buyers.Go(func() (err error) {
			l := &hotLock{name: name, crowd: rawKeysCrowd, seed: uint64(i)}
			rates[2+i], err = l.sell(ctx, []client{c}, slices.Max(rawKeysRates)/2)
			return err
		})
	}
	return rates, buyers.Wait()
}
