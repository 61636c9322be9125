package apitest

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

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/stores/memstore"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
)

const (
	orderWork    = 20 * time.Millisecond
	buyerTimeout = time.Second

	// Sales count only after saleWarmUp, because any queue sells until its first waiters time out.
	saleWarmUp = 2 * time.Second
	saleWindow = 3 * time.Second
)

// remoteStore adds a round trip of 2 ms to a Store.
type remoteStore struct{ *memstore.Store }

func (s remoteStore) Traits() driver.Traits {
	traits := s.Store.Traits()
	traits.Prompt = false
	return traits
}

func (s remoteStore) Do(ctx context.Context, claims []*driver.Claim) {
	time.Sleep(time.Millisecond)
	s.Store.Do(ctx, claims)
	time.Sleep(time.Millisecond)
}

// buyer places one order, and may give up.
type buyer func(ctx context.Context, l lock.Locker, kind lock.Option) error

func placeOrder(ctx context.Context, l lock.Locker, opts ...lock.Option) error {
	return lock.Do(ctx, l, "article", func(ctx context.Context, _ *lock.Handle) error { return workOnOrder(ctx) }, opts...)
}

func workOnOrder(ctx context.Context) error {
	select {
	case <-time.After(orderWork):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

var buyers = map[string]buyer{
	"MaxWait": func(ctx context.Context, l lock.Locker, kind lock.Option) error {
		return placeOrder(ctx, l, kind, lock.MaxWait(buyerTimeout))
	},
	"deadline": func(ctx context.Context, l lock.Locker, kind lock.Option) error {
		ctx, cancel := context.WithTimeout(ctx, buyerTimeout)
		defer cancel()
		return placeOrder(ctx, l, kind)
	},
	"hang-up": func(ctx context.Context, l lock.Locker, kind lock.Option) error {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		defer time.AfterFunc(buyerTimeout, cancel).Stop()
		return placeOrder(ctx, l, kind)
	},
}

// sale is one article, which several Lockers sell.
type sale struct {
	t        *testing.T
	lockers  []lock.Locker
	kind     lock.Option
	gap      func() float64 // between two arrivals, 1 on average
	capacity float64        // orders a second, if callers always wait and none gives up
}

func newSale(t *testing.T, lockers, slots int) *sale {
	s := &sale{t: t, kind: lock.Slots(slots), gap: rand.New(rand.NewPCG(1, 2)).ExpFloat64}
	store := remoteStore{memstore.New()}
	for range lockers {
		s.lockers = append(s.lockers, lockerOn(t, store))
	}
	orders := 60 * slots
	began := time.Now()
	var all sync.WaitGroup
	for i := range orders {
		all.Go(func() { wantErr(t, "an order", placeOrder(t.Context(), s.lockers[i%lockers], s.kind)) })
	}
	all.Wait()
	s.capacity = float64(orders) / time.Since(began).Seconds()
	return s
}

// run lets buyers arrive at load times the capacity, and returns the share of the capacity
// that was sold. They go to the Lockers in turn: a random choice would hide a collapse.
func (s *sale) run(load float64, buy buyer) float64 {
	from := time.Now().Add(saleWarmUp)
	until := from.Add(saleWindow)
	var sold atomic.Int64
	var all sync.WaitGroup
	for i := 0; time.Now().Before(until); i++ {
		all.Go(func() {
			err := buy(context.Background(), s.lockers[i%len(s.lockers)], s.kind)
			inWindow := time.Now().After(from) && time.Now().Before(until)
			gaveUp := errors.Is(err, lock.ErrHeld) || errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled)
			switch {
			case err == nil && inWindow:
				sold.Add(1)
			case err != nil && !gaveUp:
				s.t.Errorf("an order: %v", err)
			}
		})
		time.Sleep(time.Duration(s.gap() / (load * s.capacity) * float64(time.Second)))
	}
	all.Wait()
	return float64(sold.Load()) / saleWindow.Seconds() / s.capacity
}

func (s *sale) wantAboutTheCapacity(load float64, buy buyer) {
	sold := s.run(load, buy)
	s.t.Logf("sold %.0f%% of the capacity", 100*sold)
	if sold < 0.8 {
		s.t.Error("want at least 80%")
	}
}

func TestCrowd_Overload_SellsAboutTheCapacity(t *testing.T) {
	expect.Slow(t)
	for name, buy := range buyers {
		for _, slots := range []int{1, 3} {
			for _, lockers := range []int{1, 3, 20} {
				for _, load := range []float64{2, 10, 50} {
					t.Run(fmt.Sprintf("%s/slots=%d/lockers=%d/load=%v", name, slots, lockers, load), func(t *testing.T) {
						virtualtime.Test(t, func(t *testing.T) { newSale(t, lockers, slots).wantAboutTheCapacity(load, buy) })
					})
				}
			}
		}
	}
}

// In a FIFO each of these buyers would get the lock just in time, and give up only during its work.
func TestCrowd_RegularArrivals_SellsAboutTheCapacity(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		s := newSale(t, 3, 1)
		s.gap = func() float64 { return 1 }
		s.wantAboutTheCapacity(2, buyers["deadline"])
	})
}

// Each cart has the hot article, and others that are hot too, or that nobody else wants.
func TestCrowd_Carts_SellAboutTheCapacity(t *testing.T) {
	for _, cart := range []string{"hot z%d", "a%d hot", "a%d b%[1]d hot z%[1]d", "hot hotter z%d"} {
		for _, load := range []float64{2, 10} {
			t.Run(fmt.Sprintf("%s/load=%v", cart, load), func(t *testing.T) {
				virtualtime.Test(t, func(t *testing.T) {
					s := newSale(t, 3, 1)
					s.gap = func() float64 { return 1 }
					var orders atomic.Int64
					s.wantAboutTheCapacity(load, func(ctx context.Context, l lock.Locker, _ lock.Option) error {
						ctx, cancel := context.WithTimeout(ctx, buyerTimeout)
						defer cancel()
						names := strings.Fields(fmt.Sprintf(cart, orders.Add(1)))
						return fencedOn(t, l).DoAll(ctx, names, func(ctx context.Context, _ map[string]lock.Token) error { return workOnOrder(ctx) })
					})
				})
			})
		}
	}
}

func TestCrowd_PatientWaiter_IsServed(t *testing.T) {
	for lockers, limit := range map[int]time.Duration{1: 1200 * time.Millisecond, 3: 1300 * time.Millisecond, 20: 2100 * time.Millisecond} {
		virtualtime.Test(t, func(t *testing.T) {
			s := newSale(t, lockers, 1)
			var crowd sync.WaitGroup
			crowd.Go(func() { s.wantAboutTheCapacity(10, buyers["MaxWait"]) })
			time.Sleep(saleWarmUp)
			began := time.Now()
			wantErr(t, "the patient order", placeOrder(t.Context(), s.lockers[0]))
			if took := time.Since(began); took > limit {
				t.Errorf("with %d Lockers the patient order took %v, want at most %v", lockers, took, limit)
			}
			crowd.Wait()
		})
	}
}

// Neither work that fails nor a ctx that ends after the work counts as giving up.
func TestCrowd_NobodyGivesUp_KeepsTheOrder(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		l := lockerOn(t, remoteStore{memstore.New()})
		var order []int
		var all sync.WaitGroup
		for i := range 100 {
			all.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				_ = lock.Do(ctx, l, "article", func(context.Context, *lock.Handle) error {
					order = append(order, i)
					time.Sleep(orderWork)
					if i%2 == 0 {
						return errors.New("out of stock")
					}
					cancel()
					return nil
				})
			})
			time.Sleep(orderWork / 10)
		}
		all.Wait()
		if len(order) != 100 || !slices.IsSorted(order) {
			t.Errorf("served in the order %v", order)
		}
	})
}

// After one stall, buyers who wait for 3 s share the lock with callers that wait for 200 ms.
func TestCrowd_BesideImpatientCallers_PatientOnesRecover(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		const buyerGap, impatientGap = 2 * orderWork, orderWork / 2
		l := lockerOn(t, remoteStore{memstore.New()})
		holdFor(t, l, "article", 4*time.Second)
		var failed atomic.Int64
		var all sync.WaitGroup
		for now := time.Duration(0); now < 30*time.Second; now += impatientGap {
			all.Go(func() { _ = placeOrder(t.Context(), l, lock.MaxWait(200*time.Millisecond)) })
			if now%buyerGap == 0 {
				all.Go(func() {
					if err := placeOrder(t.Context(), l, lock.MaxWait(3*time.Second)); err != nil && now > 10*time.Second {
						failed.Add(1)
					}
				})
			}
			time.Sleep(impatientGap)
		}
		all.Wait()
		if n := failed.Load(); n > 0 {
			t.Errorf("%d of 500 buyers failed long after the stall", n)
		}
	})
}
