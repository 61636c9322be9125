// Package faults compares lock stores under faults. Copy this file into your module, and run
// "go mod tidy" and "go test -v". It prints two tables after about two minutes.
package faults

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	_ "github.com/jackc/pgx/v5/stdlib"
	"github.com/redis/go-redis/v9/logging"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/fence"
	"github.com/interlock-go/lock/storetest"
)

const ttl = 30 * time.Second // the default

// A fault hits a buyer between its read and its write.
type fault struct {
	name     string
	failover bool          // the leader of a replicated store is killed
	lag      bool          // before that, its writes reach no other server
	cutOff   time.Duration // the buyer has no network
	crash    time.Duration // a server is down
}

var (
	failovers = []fault{
		{name: "failover", failover: true},
		{name: "lag, failover", failover: true, lag: true},
	}
	outages = []fault{
		{name: "short cut-off", cutOff: 5 * time.Second},
		{name: "long cut-off", cutOff: ttl + 5*time.Second},
		{name: "short crash", crash: 5 * time.Second},
	}
)

func init() { logging.Disable() } // or go-redis prints each event of the Sentinels

func TestOrderUnderFailover(t *testing.T) {
	t.Log("\n" + compare(t, failovers))
}

func TestOrderUnderFaults(t *testing.T) {
	t.Log("\n" + compare(t, outages))
	t.Log("A crash takes one of Redlock's three servers, but the only server of every other store.")
}

// compare returns a table with a row for each fault on each store.
func compare(t *testing.T, faults []fault) string {
	db, err := sql.Open("pgx", storetest.Start(t, storetest.Postgres).ServerURL) // this one never fails
	must(t, err)
	defer db.Close()
	must(t, fence.Postgres.Migrate(t.Context(), db))
	_, err = db.ExecContext(t.Context(), "CREATE TABLE stock (sku text PRIMARY KEY, n int)")
	must(t, err)

	const row = "%-14s %-10s %-12s %-12s %-12s %s\n"
	table := fmt.Sprintf(row, "FAULT", "STORE", "LOCK KEPT", "TWO HOLDERS", "STOCK EXACT", "ORDERS STOPPED")
	for _, f := range faults {
		rows := make([]string, len(storetest.All()))
		var stores sync.WaitGroup // they mostly wait, so all run at once
		for i, kind := range storetest.All() {
			stores.Go(func() {
				t.Run(f.name+"/"+string(kind), func(t *testing.T) {
					o := order(t, db, kind, f)
					t.Logf("orders stopped for %v", o.stopped.Round(100*time.Millisecond))
					if !o.stockExact {
						t.Error("the stock does not match the sales")
					}
					rows[i] = fmt.Sprintf(row, f.name, kind, o.kept, yesNo(o.twoHolders), yesNo(o.stockExact), roughly(o.stopped))
				})
			})
		}
		stores.Wait()
		table += strings.Join(rows, "")
	}
	return table
}

// start returns the store, the buyer's view of it, and a function that returns when the fault is over.
func (f fault) start(t *testing.T, kind storetest.Kind) (s, ofBuyer *storetest.Store, inject func()) {
	if f.failover {
		s = storetest.StartReplicated(t, kind)
		return s, s, func() { s.Failover(t) }
	}
	s = storetest.StartStock(t, kind)
	ofBuyer, begin := s, func() (restart func()) { return s.Crash(t) }
	if f.cutOff > 0 {
		ofBuyer, begin = s.Link(t)
	}
	return s, ofBuyer, func() {
		end := begin()
		time.Sleep(f.cutOff + f.crash)
		end()
	}
}

type outcome struct {
	kept       string
	twoHolders bool // the store granted the lock again while the first grant was valid
	stockExact bool
	stopped    time.Duration
}

// order injects a fault between a buyer's read and its write, while a second buyer waits for the lock.
func order(t *testing.T, db *sql.DB, kind storetest.Kind, f fault) outcome {
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	sku := t.Name() // new for each store, because each counts its own tokens
	_, err := db.ExecContext(ctx, "INSERT INTO stock VALUES ($1, 10)", sku)
	must(t, err)
	stock := func() (n int) {
		must(t, db.QueryRowContext(ctx, "SELECT n FROM stock WHERE sku = $1", sku).Scan(&n))
		return n
	}
	read := func(h *lock.FencedHandle) int {
		must(t, fence.Postgres.Raise(ctx, db, sku, h.Token()))
		return stock()
	}
	// sell ignores h.Context(), like a process that was paused just after it had checked its lock.
	sold := 0
	sell := func(h *lock.FencedHandle, seen int) {
		err := fence.Postgres.Write(ctx, db, sku, h.Token(), func(tx *sql.Tx) error {
			_, err := tx.ExecContext(ctx, "UPDATE stock SET n = $1 WHERE sku = $2", seen-1, sku)
			return err
		})
		if !errors.Is(err, fence.ErrStale) {
			must(t, err)
			sold++
		}
	}
	isExact := func() bool { return stock() == 10-sold }

	s, ofBuyer, inject := f.start(t, kind)
	buyer, rival := instance(t, ofBuyer), instance(t, s)
	stopOrders := orderOtherItems(ctx, t, instance(t, ofBuyer))
	if f.lag {
		s.StopReplication(t)
	}
	first, err := buyer.Acquire(ctx, sku, lock.MaxWait(5*time.Second))
	if f.lag && err != nil {
		inject()
		stopped := stopOrders()
		second, err := rival.Acquire(ctx, sku)
		must(t, err)
		sell(second, read(second))
		return outcome{kept: "not granted", stockExact: isExact(), stopped: stopped}
	}
	must(t, err)
	validUntil := first.Deadline()
	seen := read(first)

	var (
		second    *lock.FencedHandle
		grantedAt time.Time
		wasTold   bool
	)
	granted := make(chan struct{})
	go func() {
		defer close(granted)
		second, err = rival.Acquire(ctx, sku)
		grantedAt, wasTold = time.Now(), first.Context().Err() != nil
	}()
	inject()
	select {
	case <-granted:
	case <-time.After(ttl / 2): // the lock has had to be renewed by then
	}
	stopped := stopOrders()

	kept := first.Confirm(ctx) == nil
	if kept {
		sell(first, seen)
		must(t, first.Release(ctx))
	}
	<-granted
	must(t, err)
	sell(second, read(second))
	if !kept {
		sell(first, seen)
	}
	grantedEarly := !kept && grantedAt.Before(validUntil)
	return outcome{kept: yesNo(kept), twoHolders: grantedEarly || !wasTold, stockExact: isExact(), stopped: stopped}
}

// orderOtherItems locks another item ten times a second. stop waits until one more lock has been
// granted, and returns the longest time between two grants.
func orderOtherItems(ctx context.Context, t *testing.T, l *lock.FencedLocker) (stop func() time.Duration) {
	ctx, cancel := context.WithCancel(ctx)
	var (
		mu     sync.Mutex
		grants = []time.Time{time.Now()}
		orders sync.WaitGroup
	)
	t.Cleanup(orders.Wait)
	orders.Go(func() {
		for item := 0; ctx.Err() == nil; item++ {
			orders.Go(func() {
				if h, err := l.Acquire(ctx, strconv.Itoa(item), lock.MaxWait(time.Second)); err == nil {
					mu.Lock()
					grants = append(grants, time.Now())
					mu.Unlock()
					_ = h.Release(ctx) // otherwise it expires
				}
			})
			time.Sleep(100 * time.Millisecond)
		}
	})
	return func() (longest time.Duration) {
		h, err := l.Acquire(ctx, "last")
		must(t, err)
		must(t, h.Release(ctx))
		last := time.Now()
		cancel()
		orders.Wait()
		grants = append(grants, last)
		slices.SortFunc(grants, time.Time.Compare)
		for i := range grants[1:] {
			longest = max(longest, grants[i+1].Sub(grants[i]))
		}
		return longest
	}
}

// roughly leaves out what differs from run to run. The log has the exact times.
func roughly(d time.Duration) string {
	switch {
	case d < 4*time.Second:
		return "under 4 s"
	case d < 15*time.Second:
		return "4 to 15 s"
	}
	return "over 15 s"
}

func yesNo(yes bool) string {
	if yes {
		return "yes"
	}
	return "no"
}

// instance stands for one process of a service.
func instance(t *testing.T, s *storetest.Store) *lock.FencedLocker {
	t.Helper()
	l, err := lock.Fenced(s.Locker(t), lock.FencingVolatile)
	must(t, err)
	return l
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
