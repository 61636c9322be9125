package benchmarks

import (
	"context"
	"errors"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/go-redsync/redsync/v4"
	redsyncredis "github.com/go-redsync/redsync/v4/redis"
	redsyncgoredis "github.com/go-redsync/redsync/v4/redis/goredis/v9"
	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/redlock"
)

var (
	// fiveBare asks five servers at once as bare asks one, and is back with the
	// third answer.
	fiveBare    = contestant{name: "bare: five clients at once", open: openFiveBare(time.Second)}
	fiveHasty   = contestant{name: fiveBare.name, open: openFiveBare(50 * time.Millisecond)} // beside a paused server
	fiveRelease = contestant{name: "bare: a release", open: fiveBare.open, once: deleteOnce}
	// fiveBaton uses only the first server.
	fiveBaton = contestant{name: baton.name, open: func(ctx context.Context, addrs string, o options) (client, error) {
		first, _, _ := strings.Cut(addrs, ",")
		return baton.open(ctx, first, o)
	}}
	redlockOurs = contestant{name: interlock.name, open: func(ctx context.Context, addr string, o options) (client, error) {
		clients := fiveClients(addr, o)
		l, err := redlock.New(ctx, clients, redlock.Options{Quarantine: redlock.Off}, lock.TTL(o.ttl))
		return lockerClient{l, func() error { return closeAll(clients) }}, err
	}}
	redlockEndless = contestant{name: interlockEndless.name, open: redlockOurs.open, endless: true}
	redsyncFive    = contestant{name: "redsync, 5 ms poll", open: func(_ context.Context, addr string, o options) (client, error) {
		clients := fiveClients(addr, o)
		var pools []redsyncredis.Pool
		for _, c := range clients {
			pools = append(pools, redsyncgoredis.NewPool(c))
		}
		return redsyncFiveClient{redsyncClient{redsync.New(pools...), nil, o}, clients}, nil
	}}

	redlockTable   = &table{name: "RedlockPair", columns: pairTableColumns(fiveBare), rows: []contestant{fiveBare, redlockOurs, redlockEndless, redsyncFive}}
	redlockCallers = &table{name: "RedlockCallers", columns: callersColumns(fiveBare), rows: []contestant{fiveBare, redlockOurs, redsyncFive}}
	redlockMany    = &table{name: "RedlockCrowd", columns: callersColumns(fiveBare), rows: []contestant{fiveBare, redlockOurs}}
	redlockHanging = &table{name: "RedlockHanging", columns: pairTableColumns(fiveHasty), rows: []contestant{fiveHasty, redlockOurs}}
	redlockHandOff = &table{name: "RedlockHandOff", columns: handOffColumns(fiveRelease), rows: []contestant{fiveRelease, redlockOurs, redsyncFive}}
	redlockCrowd   = &table{name: "RedlockContended", columns: contendedColumns, rows: []contestant{fiveBaton, redlockOurs, redsyncFive}}
)

func fiveServers(b *testing.B) ([]*testserver.Redis, string) {
	var all []*testserver.Redis
	var addrs []string
	for range 5 {
		s := testserver.NeedRedis(b, testserver.RedisOptions{Own: true})
		all, addrs = append(all, s), append(addrs, s.Addr())
	}
	return all, strings.Join(addrs, ",")
}

// BenchmarkRedlock counts the requests to all five servers.
func BenchmarkRedlock(b *testing.B) {
	all, addr := fiveServers(b)
	pauseOne := func(b *testing.B) {
		expect.OK(b, all[4].Pause())
		b.Cleanup(func() { expect.OK(b, all[4].Resume()) })
	}
	runWorkloads(b, addr,
		pair(redlockTable, 2*pairSlice),
		callers(redlockCallers, 32, short),
		callers(redlockMany, 128, short),
		handOff(redlockHandOff),
		handOff(redlockLongWait),
		contend(redlockCrowd, 8),
		contend(redlockHold, 8),
		sale(redlockSale),
		pairAfter(redlockHanging, 2*pairSlice, pauseOne), // last, so that no other Locker meets the fault
	)
}

func fiveClients(addr string, o options) (all []*goredis.Client) {
	for a := range strings.SplitSeq(addr, ",") {
		opts := &goredis.Options{Addr: a, ContextTimeoutEnabled: true}
		if o.dial != nil {
			opts.Dialer = func(ctx context.Context, _, addr string) (net.Conn, error) { return o.dial(ctx, addr) }
		}
		all = append(all, goredis.NewClient(opts))
	}
	return all
}

func closeAll(clients []*goredis.Client) error {
	var errs []error
	for _, c := range clients {
		errs = append(errs, c.Close())
	}
	return errors.Join(errs...)
}

type redsyncFiveClient struct {
	redsyncClient
	clients []*goredis.Client
}

func (c redsyncFiveClient) close() error { return closeAll(c.clients) }
