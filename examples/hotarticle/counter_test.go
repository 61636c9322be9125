package hotarticle

import (
	"context"
	"crypto/rand"
	"database/sql"
	"errors"
	"fmt"
	"math"
	"net/url"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/fence"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
)

// transactions returns how many transactions have written the article's sales.
func (s shop) transactions(t *testing.T) (n int) {
	t.Helper()
	must(t, s.db.QueryRowContext(s.ctx, "SELECT count(DISTINCT xmin::text) FROM sales WHERE sku = $1", s.sku).Scan(&n))
	return n
}

func (s shop) ownResults(t *testing.T) {
	s.stock(t, 10)
	c := s.counter(t, nil)
	must(t, c.Buy(s.ctx, "earlier", s.sku, 2))
	orders := []struct {
		id       string
		quantity int
		want     error
	}{
		{"large", 9, ErrSoldOut},
		{"largest", math.MaxInt32, ErrSoldOut},
		{"twice", 3, nil},
		{"twice", 3, nil},
		{"twice", 1, ErrConflict},
		{"earlier", 2, nil},
		{"earlier", 1, ErrConflict},
		{`"{last}", \ é`, 5, nil},
		{"late", 1, ErrSoldOut},
		{"twice", 3, nil},
	}
	release := s.holdLock(t)
	var results []<-chan error
	for _, o := range orders {
		results = append(results, s.queue(s.ctx, t, c, o.id, o.quantity))
	}
	release()
	for i, o := range orders {
		want(t, fmt.Sprint("order ", i, ", ", o.id), <-results[i], o.want)
	}
	s.wantSales(t, 10, map[string]int{"earlier": 2, "twice": 3, `"{last}", \ é`: 5})
	if n := s.transactions(t); n != 2 {
		t.Errorf("%d transactions wrote the sales, want the earlier one and one for the batch", n)
	}
	s.awaitIdle(t, c)
}

func (s shop) badOrders(t *testing.T) {
	s.stock(t, 10)
	c := s.counter(t, nil)
	release := s.holdLock(t)
	good := s.queue(s.ctx, t, c, "good", 1)
	bad := make(map[string]<-chan error)
	for _, quantity := range []int{0, -1, math.MinInt, math.MaxInt} {
		bad[fmt.Sprint("quantity ", quantity)] = s.queue(s.ctx, t, c, rand.Text(), quantity)
	}
	for _, key := range []string{"", "a\x00", "\xff", strings.Repeat("a", maxKeyBytes+1)} {
		bad[fmt.Sprintf("order ID %q", key)] = s.queue(s.ctx, t, c, key, 1)
		want(t, fmt.Sprintf("SKU %q", key), c.Buy(s.ctx, "order", key, 1), ErrInvalid)
	}
	release()
	want(t, "the good order", <-good, nil)
	for what, result := range bad {
		want(t, what, <-result, ErrInvalid)
	}
	s.wantSales(t, 10, map[string]int{"good": 1})
}

func (s shop) unknownSKU(t *testing.T) {
	c := s.counter(t, nil)
	want(t, "Buy", c.Buy(s.ctx, "order", s.sku, 1), ErrUnknownSKU)
	s.awaitIdle(t, c)
}

func (s shop) batchSize(t *testing.T) {
	const buyers = maxBatch + 1
	s.stock(t, buyers)
	c := s.counter(t, nil)
	release := s.holdLock(t)
	var running sync.WaitGroup
	defer running.Wait()
	for i := range buyers {
		running.Go(func() { want(t, "Buy", c.Buy(s.ctx, fmt.Sprint("order-", i), s.sku, 1), nil) })
	}
	s.await(t, "all orders to be queued", func() bool { return s.waiting(c) == buyers })
	release()
	running.Wait()
	if n, left := s.transactions(t), s.available(t); n != 2 || left != 0 {
		t.Errorf("%d transactions left a stock of %d, want 2 and 0", n, left)
	}
}

// The buyer who leaves is the first, whose call has started the batch.
func (s shop) hangUpWhileWaiting(t *testing.T) {
	s.stock(t, 10)
	c := s.counter(t, nil)
	release := s.holdLock(t)
	ctx, hangUp := context.WithCancel(s.ctx)
	leaves, stays := s.queue(ctx, t, c, "leaves", 1), s.queue(s.ctx, t, c, "stays", 2)
	hangUp()
	if err := <-leaves; !errors.Is(err, context.Canceled) || errors.Is(err, fence.ErrUnconfirmed) {
		t.Errorf("the buyer who left got %v, want only context.Canceled", err)
	}
	release()
	want(t, "the buyer who stayed", <-stays, nil)
	s.wantSales(t, 10, map[string]int{"stays": 2})
}

func (s shop) hangUpInTransaction(t *testing.T) {
	s.stock(t, 10)
	h, awaitStop, resume := s.stopAt(t, atWrite)
	c := s.counter(t, h)
	release := s.holdLock(t)
	ctx, hangUp := context.WithCancel(s.ctx)
	leaves, stays := s.queue(ctx, t, c, "leaves", 1), s.queue(s.ctx, t, c, "stays", 2)
	release()
	awaitStop()
	hangUp()
	want(t, "the buyer who left", <-leaves, fence.ErrUnconfirmed)
	resume()
	want(t, "the buyer who stayed", <-stays, nil)
	sales := map[string]int{"leaves": 1, "stays": 2}
	s.wantSales(t, 10, sales)
	want(t, "the repeat", c.Buy(s.ctx, "leaves", s.sku, 1), nil)
	s.wantSales(t, 10, sales)
}

// The second order does not fit beside the first. But the first is not written, so the article is not sold out.
func (s shop) failedBatch(t *testing.T) {
	s.stock(t, 1)
	errRollback := errors.New("rolled back")
	fenced := s.counter(t, nil).transact
	c := New(func(ctx context.Context, sku string, write func(context.Context, *sql.Tx) error) error {
		return fenced(ctx, sku, func(ctx context.Context, tx *sql.Tx) error { return errors.Join(write(ctx, tx), errRollback) })
	})
	release := s.holdLock(t)
	first, second := s.queue(s.ctx, t, c, "first", 1), s.queue(s.ctx, t, c, "second", 1)
	release()
	want(t, "the first order", <-first, errRollback)
	want(t, "the second order", <-second, errRollback)
	s.wantSales(t, 1, nil)
}

func (s shop) restock(t *testing.T) {
	s.stock(t, 10)
	c := s.counter(t, &hook{prefix: atWrite, run: func() {
		_, err := s.db.ExecContext(s.ctx, "UPDATE stock SET available = available + 5 WHERE sku = $1", s.sku)
		want(t, "the restock", err, nil)
	}})
	must(t, c.Buy(s.ctx, "order", s.sku, 1))
	s.wantSales(t, 15, map[string]int{"order": 1})
}

// The batch sells all the stock, so a repeat that is taken for a new order gets ErrSoldOut.
func (s shop) lostAnswer(t *testing.T) {
	s.stock(t, 3)
	u, err := url.Parse(s.store.ServerURL)
	must(t, err)
	proxy, err := faultproxy.New(u.Host)
	must(t, err)
	t.Cleanup(proxy.Close)
	u.Host = proxy.Addr()
	c := counterOn(t, s.store.Locker(t), u.String(), &hook{prefix: atCommit, run: func() { proxy.SetMode(faultproxy.DropReplies) }})

	orders := map[string]int{"first": 1, "second": 2}
	results := make(map[string]<-chan error)
	release := s.holdLock(t)
	for id, quantity := range orders {
		results[id] = s.queue(s.ctx, t, c, id, quantity)
	}
	release()
	s.await(t, "the commit", func() bool { return s.available(t) == 0 })
	proxy.Cut()
	proxy.SetMode(faultproxy.Pass)
	for id, result := range results {
		want(t, id, <-result, fence.ErrUnconfirmed)
	}
	for id, quantity := range orders {
		want(t, "the repeat of "+id, c.Buy(s.ctx, id, s.sku, quantity), nil)
	}
	s.wantSales(t, 3, orders)
}

func (s shop) panics(t *testing.T) {
	s.stock(t, 10)
	fenced := s.counter(t, nil).transact
	var once sync.Once
	c := New(func(ctx context.Context, sku string, write func(context.Context, *sql.Tx) error) error {
		defer once.Do(func() { panic("after the commit") })
		return fenced(ctx, sku, write)
	})
	err := c.Buy(s.ctx, "order", s.sku, 1)
	if !errors.Is(err, fence.ErrUnconfirmed) || !strings.Contains(err.Error(), "after the commit") {
		t.Errorf("got %v, want ErrUnconfirmed with the panic's value", err)
	}
	want(t, "the repeat", c.Buy(s.ctx, "order", s.sku, 1), nil)
	s.wantSales(t, 10, map[string]int{"order": 1})
}

func (s shop) closedLocker(t *testing.T) {
	s.stock(t, 10)
	locker := s.store.Locker(t)
	c := counterOn(t, locker, s.store.ServerURL, nil)
	defer s.holdLock(t)()
	first, second := s.queue(s.ctx, t, c, "first", 1), s.queue(s.ctx, t, c, "second", 1)
	must(t, locker.Close())
	want(t, "the first order", <-first, lock.ErrClosed)
	want(t, "the second order", <-second, lock.ErrClosed)
	s.awaitIdle(t, c)
	s.wantSales(t, 10, nil)
}

// The test runs in virtual time. It also fails if a goroutine stays blocked.
func TestBuy_LockNeverComes_TimesOutAndKeepsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := New(func(ctx context.Context, _ string, _ func(context.Context, *sql.Tx) error) error {
			<-ctx.Done()
			time.Sleep(time.Second) // the buyer must not depend on the batch's timeout
			return ctx.Err()
		})
		began := time.Now()
		err := c.Buy(context.Background(), "order", "lamp", 1)
		if !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, fence.ErrUnconfirmed) {
			t.Errorf("got %v, want only context.DeadlineExceeded", err)
		}
		if waited := time.Since(began); waited != timeout {
			t.Errorf("Buy waited for %v, want %v", waited, timeout)
		}
		synctest.Sleep(time.Second)
		if len(c.waiting) > 0 {
			t.Errorf("the Counter keeps %v", c.waiting)
		}
	})
}
