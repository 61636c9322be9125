package main

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"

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

// expiring lets a lock expire after each Load.
type expiring struct {
	Repository
	expire func()
}

func (e expiring) Load(ctx context.Context, tokens map[string]lock.Token, orderID string, skus []string) (map[string]Totals, error) {
	defer e.expire()
	return e.Repository.Load(ctx, tokens, orderID, skus)
}

func TestReserve_OneLockExpiresBeforePayment_SendsNothing(t *testing.T) {
	for _, lost := range []string{"desk", "lamp"} {
		locks, repo, provider := locktest.New(t), withLamps(10), newPayments(t)
		repo.stock["desk"] = Totals{Available: 1}
		service := &Service{stock: locks.Fenced(), paymentURL: provider.url, repo: expiring{repo, func() { locks.Pause(resource(lost)) }}}
		if err := service.Reserve(t.Context(), "order", Cart{"lamp": 3, "desk": 1}); !errors.Is(err, lock.ErrLost) {
			t.Errorf("got %v, want ErrLost", err)
		}
		provider.want(t, 0, 0)
		repo.wantLamps(t, 10)
	}
}

func TestReserve_PaymentIsInDoubt_RetrySendsTheSameKey(t *testing.T) {
	repo, provider := withLamps(10), newPayments(t)
	provider.status = http.StatusGatewayTimeout
	service := &Service{stock: locktest.New(t).Fenced(), paymentURL: provider.url, repo: repo}
	if err := service.Reserve(t.Context(), "order 1\n", Cart{"lamp": 3}); err == nil {
		t.Error("an order without a payment has succeeded")
	}
	repo.wantLamps(t, 10)

	must(t, service.Reserve(t.Context(), "order 1\n", Cart{"lamp": 3}))
	provider.want(t, 1, 2)
	repo.wantLamps(t, 7)
}

// The buyer repeats the order at another instance.
func TestReserve_HolderIsPausedAfterPayment_PaysOnce(t *testing.T) {
	locks, repo, provider := locktest.New(t), withLamps(10), newPayments(t)
	second := &Service{stock: locks.Fenced(), paymentURL: provider.url, repo: repo}
	first := &Service{stock: locks.Fenced(), paymentURL: provider.url, repo: pausing{repo, func() {
		locks.Pause(resource("lamp"))
		must(t, second.Reserve(t.Context(), "order", Cart{"lamp": 2}))
	}}}
	if err := first.Reserve(t.Context(), "order", Cart{"lamp": 2}); !errors.Is(err, fence.ErrStale) {
		t.Errorf("got %v, want ErrStale", err)
	}
	provider.want(t, 1, 2)
	repo.wantLamps(t, 8)
}
