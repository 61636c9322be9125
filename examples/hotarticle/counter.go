// Package hotarticle sells an article that many buyers want at once. The buyers who wait in one
// process share one lock and one fenced transaction.
//
// counter.go forms the batches. sell.go has the SQL and the rules of a sale: change that file.
package hotarticle

import (
	"context"
	"database/sql"
	"fmt"
	"runtime/debug"
	"slices"
	"sync"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/fence"
)

const (
	maxBatch = 1000             // orders in one transaction
	timeout  = 30 * time.Second // of a Buy, and of a batch with its wait for the lock
)

// Transact calls write at most once, in a transaction that excludes all other sellers of sku.
// After an error nothing was written, unless the error matches fence.ErrUnconfirmed.
type Transact func(ctx context.Context, sku string, write func(context.Context, *sql.Tx) error) error

// Fenced returns a Transact that takes the article's lock, and has Postgres check its token.
func Fenced(inventory *lock.FencedLocker, db *sql.DB) Transact {
	return func(ctx context.Context, sku string, write func(context.Context, *sql.Tx) error) error {
		return inventory.Do(ctx, sku, func(ctx context.Context, h *lock.FencedHandle) error {
			return fence.Postgres.Write(ctx, db, sku, h.Token(), func(tx *sql.Tx) error { return write(ctx, tx) })
		})
	}
}

// Counter sells articles in batches. Share one among all goroutines of a process. It keeps nothing
// for an idle article, so it needs no Close.
type Counter struct {
	transact Transact

	mu      sync.Mutex
	waiting map[string][]*order // by SKU, oldest first; a key exists while its serve runs
}

// New returns a Counter that runs each batch in one call of transact.
func New(transact Transact) *Counter {
	return &Counter{transact: transact, waiting: make(map[string][]*order)}
}

type order struct {
	id       string
	quantity int
	result   chan error // buffered, since the buyer may have left
}

// Buy sells a quantity of sku to an order. It is idempotent: if the order has already bought
// that quantity, Buy returns nil and sells nothing more.
//
// Test for fence.ErrUnconfirmed first. It means that the outcome is unknown, because the commit got
// no answer or ctx ended during the transaction. Repeat the call until it returns nil or an error of
// this package. After any other error, this call has sold nothing.
func (c *Counter) Buy(ctx context.Context, orderID, sku string, quantity int) error {
	if err := validate(orderID, sku, quantity); err != nil {
		return err
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	o := &order{id: orderID, quantity: quantity, result: make(chan error, 1)}
	c.enqueue(sku, o)
	select {
	case err := <-o.result:
		return err
	case <-ctx.Done():
		if c.withdraw(sku, o) {
			return ctx.Err()
		}
		return fmt.Errorf("order %q: %w: %w", orderID, fence.ErrUnconfirmed, ctx.Err())
	}
}

func (c *Counter) enqueue(sku string, o *order) {
	c.mu.Lock()
	defer c.mu.Unlock()
	queue, served := c.waiting[sku]
	c.waiting[sku] = append(queue, o)
	if !served {
		go c.serve(sku)
	}
}

// withdraw removes o from its queue. It returns false if a batch has already taken o.
func (c *Counter) withdraw(sku string, o *order) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	i := slices.Index(c.waiting[sku], o)
	if i < 0 {
		return false
	}
	c.waiting[sku] = slices.Delete(c.waiting[sku], i, i+1)
	return true
}

// take removes the next batch from the queue.
func (c *Counter) take(sku string) []*order {
	c.mu.Lock()
	defer c.mu.Unlock()
	queue := c.waiting[sku]
	n := min(len(queue), maxBatch)
	c.waiting[sku] = slices.Clone(queue[n:])
	return queue[:n]
}

// removeIfIdle deletes the article's queue if it is empty, and reports whether it was.
func (c *Counter) removeIfIdle(sku string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.waiting[sku]) > 0 {
		return false
	}
	delete(c.waiting, sku)
	return true
}

// serve runs batches until no buyer waits. It releases the lock after each, so that other
// processes get their turn.
func (c *Counter) serve(sku string) {
	for !c.removeIfIdle(sku) {
		// The batch is taken only once the lock is held. Until then, buyers can join and leave.
		batch := sync.OnceValue(func() []*order { return c.take(sku) })
		results, err := c.runBatch(sku, batch)
		for i, o := range batch() {
			if err != nil {
				o.result <- err // also in place of ErrSoldOut, which assumed that the other orders are written
			} else {
				o.result <- results[i]
			}
		}
	}
}

// runBatch returns each order's result, or an error for all of them.
func (c *Counter) runBatch(sku string, batch func() []*order) (results []error, err error) {
	defer func() {
		if p := recover(); p != nil { // net/http recovers only on a request's goroutine
			err = fmt.Errorf("sell %q: %w: panic: %v\n%s", sku, fence.ErrUnconfirmed, p, debug.Stack())
		}
	}()
	ctx, cancel := context.WithTimeout(context.Background(), timeout) // one buyer's ctx must not end the others' sales
	defer cancel()
	err = c.transact(ctx, sku, func(ctx context.Context, tx *sql.Tx) (err error) {
		results, err = sell(ctx, tx, sku, batch())
		return err
	})
	return results, err
}
