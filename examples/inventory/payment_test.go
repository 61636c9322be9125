package main

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/fence"
	"github.com/interlock-go/lock/locktest"
)

// payments is a payment service that authorizes each idempotency key once.
type payments struct {
	url string

	mu       sync.Mutex
	requests map[string]int // by their key
	status   int            // of the next answer; 0 for 200
}

func newPayments(t *testing.T) *payments {
	p := &payments{requests: map[string]int{}}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.requests[r.Header.Get("Idempotency-Key")]++
		if p.status != 0 {
			w.WriteHeader(p.status)
		}
		p.status = 0
	}))
	t.Cleanup(server.Close)
	p.url = server.URL
	return p
}

func (p *payments) want(t *testing.T, authorized, requests int) {
	t.Helper()
	p.mu.Lock()
	defer p.mu.Unlock()
	total := 0
	for _, n := range p.requests {
		total += n
	}
	if len(p.requests) != authorized || total != requests || p.requests[""] > 0 {
		t.Errorf("got the requests %v, want %d in all, for %d payments", p.requests, requests, authorized)
	}
}

// The store drops one lock of the cart, and no renewal has told the holder yet.
func TestReserve_LockIsLostBeforePayment_SendsNothing(t *testing.T) {
	for _, lost := range []string{"desk", "lamp"} {
		locks, provider := locktest.New(t), newPayments(t)
		service, repo := serviceWithLamps(t, locks, 10)
		service.paymentURL = provider.url
		repo.stock["desk"] = Totals{Available: 1}
		repo.onLoad = func() {
			reconnect := locks.CutOff(locks)
			locks.Lose(resource(lost))
			reconnect()
		}
		if err := service.Reserve(t.Context(), "order", Cart{"lamp": 3, "desk": 1}); !errors.Is(err, lock.ErrLost) {
			t.Errorf("got %v, want ErrLost", err)
		}
		provider.want(t, 0, 0)
		repo.wantLamps(t, 10)
	}
}

func TestReserve_PaymentIsInDoubt_RetrySendsTheSameKey(t *testing.T) {
	provider := newPayments(t)
	provider.status = http.StatusGatewayTimeout
	service, repo := serviceWithLamps(t, locktest.New(t), 10)
	service.paymentURL = provider.url
	if err := service.Reserve(t.Context(), "order 1\n", Cart{"lamp": 3}); err == nil {
		t.Error("an order without a payment has succeeded")
	}
	repo.wantLamps(t, 10)

	must(t, service.Reserve(t.Context(), "order 1\n", Cart{"lamp": 3}))
	provider.want(t, 1, 2)
	repo.wantLamps(t, 7)
}

// A holder pauses after its payment, until its lock has expired. The buyer repeats the order at
// another instance.
func (s shop) pausedPayer(t *testing.T) {
	ctx, sku := s.stock(t, 2)
	provider := newPayments(t)
	second := s.instance(t, s.repo)
	first := s.instance(t, pausing{s.repo, func() {
		must(t, second.Reserve(ctx, "order", Cart{sku: 2}))
	}}, lock.TTL(3*time.Second), lock.NoRenew()) // a paused process does not renew
	first.paymentURL, second.paymentURL = provider.url, provider.url

	if err := first.Reserve(ctx, "order", Cart{sku: 2}); !errors.Is(err, fence.ErrStale) {
		t.Errorf("the paused holder got %v, want ErrStale", err)
	}
	provider.want(t, 1, 2)
	s.wantSoldOut(ctx, t, sku, 2)
}
