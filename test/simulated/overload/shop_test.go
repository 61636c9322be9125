package overload

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/stores/memstore"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
)

// shopOrders is how many orders arrive at a shop.
const shopOrders = 1500

// shop is a workload of orders that arrive by the clock, and lock several articles each.
type shop struct {
	seed      uint64
	lockers   int
	articles  int
	skew      float64 // an article's share of the demand falls with this power of its rank
	largest   int     // the most articles in one order
	load      float64 // the share of the time for which the most wanted article is needed
	work      time.Duration
	maxWait   time.Duration
	stuckRank int
	wrapped   bool
}

func drawShop(seed uint64) shop {
	r := rand.New(rand.NewPCG(seed, 0))
	return shop{
		seed: seed, lockers: 1 + r.IntN(5), articles: int(logUniform(r, 30, 1000)), skew: 0.5 + 0.7*r.Float64(),
		largest: pick(r, 2, 3, 5, 5, 10), load: 0.1 + 0.6*r.Float64(), work: seconds(logUniform(r, 0.005, 0.05)),
		maxWait: seconds(logUniform(r, 1, 5)), stuckRank: r.IntN(10), wrapped: pick(r, false, false, false, true),
	}
}

// carts returns the articles of each order, the mean time between two orders, and the stuck article.
func (s shop) carts(r *rand.Rand) (carts [][]string, gap time.Duration, stuck string) {
	shares := make([]float64, s.articles) // summed up
	var total float64
	for rank := range shares {
		total += math.Pow(float64(rank+1), -s.skew)
		shares[rank] = total
	}
	numbers := r.Perm(s.articles)
	article := func(rank int) string { return fmt.Sprintf("sku:%04d", numbers[rank]) }
	wantTheFirst := 0
	for range shopOrders {
		cart := make([]string, 1+r.IntN(s.largest))
		for i := range cart {
			rank, _ := slices.BinarySearch(shares, total*r.Float64())
			cart[i] = article(rank)
		}
		if slices.Contains(cart, article(0)) {
			wantTheFirst++
		}
		carts = append(carts, slices.Compact(slices.Sorted(slices.Values(cart))))
	}
	busy := time.Duration(wantTheFirst) * (s.work + 2*roundTrip)
	return carts, seconds(busy.Seconds() / s.load / shopOrders), article(s.stuckRank)
}

// sales is what the orders without the stuck article have experienced.
type sales struct {
	failed int
	waits  []time.Duration // of the others, sorted
}

func (s sales) wait(quantile float64) time.Duration {
	return s.waits[int(quantile*float64(len(s.waits)-1))]
}

type wrapper struct{ lock.Locker }

func (w wrapper) Unwrap() lock.Locker { return w.Locker }

// run plays the orders. If getsStuck is set, one holder keeps an article after a tenth of them.
func (s shop) run(t *testing.T, getsStuck bool) (result sales) {
	t.Helper()
	virtualtime.Test(t, func(t *testing.T) {
		store := distant{memstore.New()}
		lockers := make([]lock.Locker, s.lockers)
		for i := range lockers {
			l, err := lock.New(store, lock.MaxWait(s.maxWait))
			if err != nil {
				t.Fatal(err)
			}
			defer time.Sleep(time.Second) // for calls under way
			defer l.Close()
			lockers[i] = l
			if s.wrapped {
				lockers[i] = wrapper{l}
			}
		}
		r := rand.New(rand.NewPCG(s.seed, 1))
		carts, gap, stuck := s.carts(r)
		var mu sync.Mutex
		var all sync.WaitGroup
		for i, cart := range carts {
			time.Sleep(seconds(gap.Seconds() * r.ExpFloat64()))
			l := pick(r, lockers...)
			if getsStuck && i == shopOrders/10 {
				all.Go(func() {
					if _, err := l.Acquire(t.Context(), stuck, lock.MaxWait(time.Hour)); err != nil {
						t.Error(err)
					}
				})
			}
			all.Go(func() {
				waited, err := s.order(t.Context(), l, cart)
				mu.Lock()
				defer mu.Unlock()
				switch {
				case slices.Contains(cart, stuck) && getsStuck:
				case err != nil:
					result.failed++
				default:
					result.waits = append(result.waits, waited)
				}
			})
		}
		all.Wait()
	})
	slices.Sort(result.waits)
	return result
}

func (s shop) order(ctx context.Context, l lock.Locker, cart []string) (waited time.Duration, err error) {
	began := time.Now()
	err = lock.DoAll(ctx, l, cart, func(context.Context, lock.Handles) error {
		waited = time.Since(began)
		time.Sleep(s.work)
		return nil
	})
	return waited, err
}

// sweepShops fails for a shop in which a stuck article makes more than 1 % of the other orders fail.
func sweepShops(t *testing.T, first, n uint64) {
	t.Helper()
	for seed := first; seed < first+n; seed++ {
		s := drawShop(seed)
		healthy, sick := s.run(t, false), s.run(t, true)
		t.Logf("%+v: %d orders fail, median wait %v, p99 %v; with a stuck article %d of %d others fail",
			s, healthy.failed, healthy.wait(0.5), healthy.wait(0.99), sick.failed, sick.failed+len(sick.waits))
		if sick.failed-healthy.failed > len(sick.waits)/100 {
			t.Errorf("seed %d: the stuck article has made other orders fail", seed)
		}
	}
}

func TestShop_StuckArticle_OtherOrdersSucceed(t *testing.T) { sweepShops(t, 1, 4) }

func TestShop_Long(t *testing.T) { sweepShops(t, *firstSeed, *seeds/5) }
