package benchmarks

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// In a sale, a crowd of buyers wants one name. They arrive by the clock, so unlike the callers of
// the other workloads they can overload it.
const (
	saleWork     = 20 * time.Millisecond
	saleCapacity = float64(time.Second / saleWork) // orders a second, if passing the lock took no time
	buyerTimeout = time.Second

	// salePoll is within the range of redsync's default. At pollEvery, a crowd would saturate the processors.
	salePoll = 100 * time.Millisecond
)

var (
	saleLoads = []float64{0.5, 2, 10} // arrivals, as multiples of saleCapacity
	saleCrowd = crowd{work: saleWork, timeout: buyerTimeout, warmUp: 2 * buyerTimeout, count: 5 * time.Second}

	redisSale   = saleTable("RedisSale", interlock, pollingSlowly(redislockPeer), limitedByTries(redsyncPeer), rueidislockPeer)
	redlockSale = saleTable("RedlockSale", redlockOurs, limitedByTries(redsyncFive))
	etcdSale    = saleTable("EtcdSale", etcdOurs, oneAtATime(etcdMutex))
	zkSale      = saleTable("ZooKeeperSale", zkOurs, oneAtATime(zkLock))
	pgSale      = saleTable("PostgresSale", pgOurs, oneAtATime(pgQueue))
)

func saleTable(name string, rows ...contestant) *table {
	t := &table{name: name, rows: rows}
	for _, load := range saleLoads {
		t.columns = append(t.columns, column{title: fmt.Sprintf("orders/s of %v", load*saleCapacity), format: "%.0f"})
	}
	return t
}

// saleRow is the page's row for saleLoads[i].
func saleRow(t *table, i int) pageRow {
	return pageRow{fmt.Sprintf("Crowd of %v a second, orders/s", saleLoads[i]*saleCapacity), t, t.columns[i].title}
}

func sale(t *table) workload {
	return workload{table: t, clients: 3, callers: 1, measure: func(b *testing.B, r *result, entries []*entry) {
		warmUp(b, r, entries, func(ctx context.Context, e *entry) error {
			_, err := e.scramble(ctx, 1, 0) // once each
			return err
		})
		sales := 0
		inTurns(b, r, entries, func(_ context.Context, e *entry) ([]float64, error) {
			var rates []float64
			for _, load := range saleLoads {
				sales++ // a new name each time, since a library may leave its lock behind
				l := &hotLock{name: fmt.Sprint(e.lock, ":", sales), crowd: saleCrowd}
				rate, err := l.sell(b.Context(), e.clients, load*saleCapacity)
				if err != nil {
					return nil, err
				}
				rates = append(rates, rate)
			}
			return rates, nil
		})
	}}
}

// crowd is how the buyers of a sale behave.
type crowd struct {
	work, timeout time.Duration
	warmUp, count time.Duration // orders are counted for count, after warmUp
	shared        bool          // several buyers may hold the lock
}

// hotLock is the lock of one sale.
type hotLock struct {
	crowd

	name          string
	seed          uint64 // of the arrivals
	holders, sold atomic.Int64
}

// sell sends buyers to the clients in turn, at random times that are the same for every contestant.
// It returns the orders completed per second.
func (l *hotLock) sell(ctx context.Context, clients []client, buyersPerSecond float64) (float64, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	var (
		buyers  sync.WaitGroup
		failure atomic.Pointer[error]
	)
	random := rand.New(rand.NewPCG(1+l.seed, 2))
	arrive := func(d time.Duration) {
		arrivals := make([]time.Duration, int(buyersPerSecond*d.Seconds()))
		for i := range arrivals {
			arrivals[i] = time.Duration(random.Int64N(int64(d)))
		}
		slices.Sort(arrivals)
		began := time.Now()
		for i, arrival := range arrivals {
			time.Sleep(arrival - time.Since(began))
			buyers.Go(func() {
				if err := l.buy(ctx, clients[i%len(clients)]); err != nil {
					failure.Store(&err)
				}
			})
		}
		time.Sleep(d - time.Since(began))
	}
	arrive(sized(l.warmUp, 0))
	l.sold.Store(0)
	began := time.Now()
	arrive(sized(l.count, 50*time.Millisecond))
	rate := float64(l.sold.Load()) / time.Since(began).Seconds()
	buyers.Wait()
	if err := failure.Load(); err != nil {
		return 0, *err
	}
	return rate, nil
}

// buy places one order. A buyer who times out is no error.
func (l *hotLock) buy(ctx context.Context, c client) error {
	arrived := time.Now()
	waiting, cancel := context.WithCancel(ctx)
	defer cancel()
	timeout := time.AfterFunc(l.timeout, cancel) // a deadline would end rueidislock's lock too
	h, err := c.acquire(waiting, l.name)
	inTime := timeout.Stop() && time.Since(arrived) < l.timeout
	switch {
	case inTime && err != nil:
		return err
	case inTime:
		return errors.Join(l.order(), h.Release(ctx))
	case err == nil:
		return h.Release(ctx)
	}
	return nil
}

func (l *hotLock) order() error {
	defer l.holders.Add(-1)
	if l.holders.Add(1) > 1 && !l.shared {
		return errors.New("two buyers hold the lock")
	}
	time.Sleep(l.work)
	l.sold.Add(1)
	return nil
}

func pollingSlowly(c contestant) contestant {
	library, _, _ := strings.Cut(c.name, ",")
	name := fmt.Sprintf("%s, %d ms poll", library, salePoll.Milliseconds())
	return contestant{name: name, open: func(ctx context.Context, addr string, o options) (client, error) {
		o.poll = salePoll
		return c.open(ctx, addr, o)
	}}
}

// limitedByTries ends redsync's wait by counting. A canceled request can leave its lock for the TTL.
func limitedByTries(c contestant) contestant {
	return pollingSlowly(contestant{name: c.name, open: func(ctx context.Context, addr string, o options) (client, error) {
		o.tries = 1 + int(buyerTimeout/salePoll)
		inner, err := c.open(ctx, addr, o)
		return uncanceledClient{inner}, err
	}})
}

// oneAtATime queues the goroutines of a client that does not exclude them from each other, or that
// cannot cancel a wait.
func oneAtATime(c contestant) contestant {
	return contestant{name: c.name, open: func(ctx context.Context, addr string, o options) (client, error) {
		inner, err := c.open(ctx, addr, o)
		if c.endless {
			inner = uncanceledClient{inner} // pgx would close the connection
		}
		idle := make(eachClient, 1)
		idle <- inner
		return idle, err
	}}
}

// uncanceledClient goes on waiting when its caller gives up.
type uncanceledClient struct{ client }

func (c uncanceledClient) acquire(ctx context.Context, name string) (hold, error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
	defer cancel()
	return c.client.acquire(ctx, name)
}
