package benchmarks

import (
	"context"
	"crypto/rand"
	"database/sql"
	"errors"
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/examples/hotarticle"
	"github.com/interlock-go/lock/fence"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

const (
	hotInstances   = 3
	hotConnections = 10 // to the database, of each instance
	hotStock       = math.MaxInt32
)

var (
	hotRTTs   = []time.Duration{near, 5 * time.Millisecond}
	hotBuyers = []int{1, 8, 100}

	hotMethods = []struct {
		name string
		buy  func(*hotInstance, hotOrder) error
	}{
		{"A lock for each sale", (*hotInstance).withLock},
		{"`FOR UPDATE` for each sale", (*hotInstance).withRowLock},
		{"Batches under a lock", func(in *hotInstance, o hotOrder) error { return in.fenced.Buy(o.ctx, o.id, o.sku, 1) }},
		{"Batches under `FOR UPDATE`", func(in *hotInstance, o hotOrder) error { return in.rowLocked.Buy(o.ctx, o.id, o.sku, 1) }},
		{"One statement for each sale", (*hotInstance).withOneStatement},
	}

	hotTable = newHotTable()
)

func newHotTable() *table {
	t := &table{name: "HotArticle"}
	for _, m := range hotMethods {
		t.rows = append(t.rows, contestant{name: m.name})
	}
	for _, buyers := range hotBuyers {
		t.columns = append(t.columns, column{title: fmt.Sprint("sales/s to ", buyers), format: "%.0f"})
	}
	return t
}

// hotPageTable has a column for each round-trip time and number of buyers.
func hotPageTable(all results) pageTable {
	t := pageTable{heading: "A hot article"}
	for _, m := range hotMethods {
		t.rows = append(t.rows, []string{m.name})
	}
	for _, rtt := range hotRTTs {
		r := all.find(hotTable, rtt)
		for i, buyers := range hotBuyers {
			title := fmt.Sprint(buyers)
			if i == 0 {
				title = fmt.Sprintf("%d ms: %d buyer", rtt.Milliseconds(), buyers)
			}
			t.columns = append(t.columns, title)
			for row, m := range hotMethods {
				cell := ""
				if r != nil {
					cell = r.cell(m.name, i)
				}
				t.rows[row] = append(t.rows[row], cell)
			}
		}
	}
	return t
}

// BenchmarkHotArticle measures how fast three instances of a service sell one article, with the
// stock in Postgres and the locks in Redis. The batches are those of examples/hotarticle.
func BenchmarkHotArticle(b *testing.B) {
	databaseURL, redisAddr := pgServer(b), redisServer(b)
	direct := openHotDB(b, databaseURL)
	expect.OK(b, hotarticle.Migrate(expect.Context(b), direct))
	rtts := hotRTTs
	if chosenRTT != near {
		rtts = []time.Duration{chosenRTT}
	}
	shops := make([]hotShop, len(rtts))
	for i, rtt := range rtts {
		shops[i].direct = direct
		database, locks := behindProxies(b, databaseURL, rtt), behindProxies(b, redisAddr, rtt)
		for range hotInstances {
			shops[i].instances = append(shops[i].instances, openHotInstance(b, database, locks))
		}
	}
	age()
	for i, rtt := range rtts {
		b.Run(rttName(rtt), func(b *testing.B) {
			r := &result{table: hotTable, rtt: rtt, rows: hotTable.rows}
			for first := 0; b.Loop(); first++ {
				for turn := range hotMethods {
					m := hotMethods[(first+turn)%len(hotMethods)]
					var rates []float64
					for _, buyers := range hotBuyers {
						rates = append(rates, shops[i].sell(b, buyers, sized(200*time.Millisecond+20*rtt, 0), m.buy))
					}
					r.add(m.name, rates...)
				}
			}
			b.ReportMetric(0, "ns/op") // TestMain prints the table
			measured = append(measured, r)
		})
	}
}

type hotShop struct {
	direct    *sql.DB // without a proxy
	instances []*hotInstance
}

// hotOrder is an order for one unit.
type hotOrder struct {
	id, sku string
	ctx     context.Context
	// waiting ends with the measurement. It cancels only a wait for a lock or a connection, so
	// every order's outcome is known.
	waiting context.Context
}

// sell has each buyer place one order after another for a new article, at the instances in turn.
// It returns the sales per second after the warm-up, and checks the database against the answers.
func (s hotShop) sell(b *testing.B, buyers int, warmUp time.Duration, buy func(*hotInstance, hotOrder) error) float64 {
	ctx, sku := expect.Context(b), rand.Text()
	_, err := s.direct.ExecContext(ctx, "INSERT INTO stock VALUES ($1, $2)", sku, hotStock)
	expect.OK(b, err)
	waiting, stop := context.WithCancel(ctx)
	var running sync.WaitGroup
	var sold atomic.Int64
	failures := make([]error, buyers)
	for i := range buyers {
		running.Go(func() {
			for n := i; waiting.Err() == nil; n++ {
				err := buy(s.instances[n%len(s.instances)], hotOrder{rand.Text(), sku, ctx, waiting})
				if err == nil {
					sold.Add(1)
				} else if !errors.Is(err, context.Canceled) {
					failures[i] = err
					return
				}
			}
		})
	}
	time.Sleep(warmUp)
	before, began := sold.Load(), time.Now()
	time.Sleep(sized(time.Second, 100*time.Millisecond))
	rate := float64(sold.Load()-before) / time.Since(began).Seconds()
	stop()
	running.Wait()
	expect.OK(b, errors.Join(failures...))

	var available, recorded int64
	const totals = "SELECT available, (SELECT count(*) FROM sales WHERE sku = $1) FROM stock WHERE sku = $1"
	expect.OK(b, s.direct.QueryRowContext(ctx, totals, sku).Scan(&available, &recorded))
	if recorded != sold.Load() || available+recorded != hotStock {
		b.Fatalf("%d orders succeeded, but the database has %d sales and deducted %d", sold.Load(), recorded, hotStock-available)
	}
	return rate
}

// hotInstance has what one process of the service would have.
type hotInstance struct {
	db                *sql.DB
	locker            *lock.FencedLocker
	fenced, rowLocked *hotarticle.Counter
}

func openHotDB(b *testing.B, url string) *sql.DB {
	db, err := sql.Open("pgx", url)
	expect.OK(b, err)
	b.Cleanup(func() { _ = db.Close() })
	db.SetMaxOpenConns(hotConnections)
	db.SetMaxIdleConns(hotConnections)
	return db
}

func openHotInstance(b *testing.B, databaseURL, redisAddr string) *hotInstance {
	ctx := expect.Context(b)
	locker, err := lock.Open(ctx, "redis://"+redisAddr+"?fencing=counter")
	expect.OK(b, err)
	b.Cleanup(func() { _ = locker.Close() })
	in := &hotInstance{db: openHotDB(b, databaseURL)}
	in.locker, err = lock.Fenced(locker, lock.FencingVolatile)
	expect.OK(b, err)
	in.fenced = hotarticle.New(hotarticle.Fenced(in.locker, in.db))
	in.rowLocked = hotarticle.New(in.transactWithRowLock)
	for range hotConnections { // fill the pool, so that no method pays for logins
		conn, err := in.db.Conn(ctx)
		expect.OK(b, err)
		defer conn.Close()
	}
	return in
}

// transactWithRowLock is a hotarticle.Transact. Its statement takes the place of the fence's check.
func (in *hotInstance) transactWithRowLock(ctx context.Context, sku string, write func(context.Context, *sql.Tx) error) error {
	return writeUnfenced(ctx, in.db, sku, 0, func(tx *sql.Tx) error {
		if _, err := tx.ExecContext(ctx, "SELECT FROM stock WHERE sku = $1 FOR UPDATE", sku); err != nil {
			return err
		}
		return write(ctx, tx)
	})
}

// hotSale records and deducts one unit, unless the order is a repeat. The table's constraint refuses an oversale.
const hotSale = `
	WITH sold AS (INSERT INTO sales VALUES ($1, $2, 1) ON CONFLICT DO NOTHING RETURNING quantity)
	UPDATE stock SET available = available - quantity FROM sold WHERE sku = $2`

// readAndWrite sells in two statements, as a batch does.
func (o hotOrder) readAndWrite(tx *sql.Tx, locking string) error {
	var available int
	if err := tx.QueryRowContext(o.ctx, "SELECT available FROM stock WHERE sku = $1 "+locking, o.sku).Scan(&available); err != nil {
		return err
	}
	if available < 1 {
		return hotarticle.ErrSoldOut
	}
	_, err := tx.ExecContext(o.ctx, hotSale, o.id, o.sku)
	return err
}

func (in *hotInstance) withLock(o hotOrder) error {
	h, err := in.locker.Acquire(o.waiting, o.sku)
	if err != nil {
		return err
	}
	err = fence.Postgres.Write(o.ctx, in.db, o.sku, h.Token(), func(tx *sql.Tx) error { return o.readAndWrite(tx, "") })
	return errors.Join(err, h.Release(o.ctx))
}

func (in *hotInstance) withRowLock(o hotOrder) error {
	conn, err := in.db.Conn(o.waiting)
	if err != nil {
		return err
	}
	defer conn.Close()
	tx, err := conn.BeginTx(o.ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback()
	if err := o.readAndWrite(tx, "FOR UPDATE"); err != nil {
		return err
	}
	return tx.Commit()
}

func (in *hotInstance) withOneStatement(o hotOrder) error {
	_, err := in.db.ExecContext(o.ctx, hotSale, o.id, o.sku)
	return err
}
