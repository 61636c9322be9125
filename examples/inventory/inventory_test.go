package main

import (
	"context"
	"crypto/rand"
	"database/sql"
	"errors"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/interlock-go/lock/config"
	"github.com/interlock-go/lock/storetest"
)

// TestInventory keeps the stock in one Postgres, and the locks in each store with tokens.
func TestInventory(t *testing.T) {
	databaseURL := storetest.Start(t, storetest.Postgres).ServerURL
	must(t, run(t.Context(), t.Output(), databaseURL, "", []string{"migrate"}))
	db, err := sql.Open("pgx", databaseURL)
	must(t, err)
	t.Cleanup(func() { db.Close() })

	s := shop{Postgres{DB: db}, databaseURL}
	test := func(t *testing.T, lockURL string) {
		t.Setenv("LOCK_URL", lockURL)
		t.Run("no oversale", s.noOversale)
		t.Run("commands", s.commands)
		t.Run("cart over HTTP", s.cartOverHTTP)
		t.Run("spellings", s.spellings)
	}
	storetest.Run(t, func(t *testing.T, store *storetest.Store) { test(t, store.URL) }, append(storetest.All(), storetest.PostgresTable)...)
	t.Run("file", func(t *testing.T) { test(t, "file://"+t.TempDir()) })
	t.Run("memory", func(t *testing.T) { test(t, "memory://") })
	t.Run("paused buyer", func(t *testing.T) {
		sku := rand.Text()
		must(t, s.repo.Add(t.Context(), 1, sku, 1))
		testPausedBuyer(t, s.repo, sku)
	})
}

type shop struct {
	repo        Postgres
	databaseURL string
}

// Three instances receive 18 orders for 10 units.
func (s shop) noOversale(t *testing.T) {
	ctx, sku := s.stock(t, 10)
	var sold atomic.Int32
	var orders sync.WaitGroup
	for _, service := range []*Service{s.instance(t), s.instance(t), s.instance(t)} {
		for range 6 {
			orders.Go(func() {
				if err := service.Reserve(ctx, rand.Text(), Cart{sku: 1}); err == nil {
					sold.Add(1)
				} else if !errors.Is(err, ErrOutOfStock) {
					t.Error(err)
				}
			})
		}
	}
	orders.Wait()
	if sold.Load() != 10 {
		t.Errorf("sold %d of 10", sold.Load())
	}
	s.wantSoldOut(ctx, t, sku, 10)
}

func (s shop) commands(t *testing.T) {
	sku := rand.Text()
	var out strings.Builder
	for _, step := range []struct {
		command string
		want    error
	}{
		{"reserve SKU 3 order-1", ErrUnknownSKU},
		{"restock SKU 10", nil},
		{"reserve SKU 3 order-1", nil},
		{"reserve SKU 3 order-1", nil}, // a retry reserves nothing more
		{"reserve SKU 4 order-1", ErrConflict},
		{"reserve SKU -1 order-2", ErrQuantity},
		{"reserve SKU", errUsage},
		{"report SKU", nil},
		{"restock SKU-b 2", nil},
		{"reserve SKU 1 SKU-b 3 order-3", ErrOutOfStock},
		{"reserve SKU 1 SKU-c 1 order-3", ErrUnknownSKU},
		{"reserve SKU 1 SKU-b 2", errUsage},
		{"reserve SKU 1 SKU-b 2 SKU 3 order-3", nil},
		{"reserve SKU-b 2 SKU 4 order-3", nil},
		{"report SKU", nil},
		{"report SKU-b", nil},
	} {
		args := strings.Fields(strings.ReplaceAll(step.command, "SKU", sku))
		if err := run(t.Context(), &out, s.databaseURL, "locks.yaml", args); !errors.Is(err, step.want) {
			t.Fatalf("%s: got %v, want %v", step.command, err, step.want)
		}
	}
	const reports = "SKU: 7 available, 3 reserved\nSKU: 3 available, 7 reserved\nSKU-b: 0 available, 2 reserved\n"
	if want := strings.ReplaceAll(reports, "SKU", sku); out.String() != want {
		t.Errorf("got %q, want %q", out.String(), want)
	}
}

func (s shop) cartOverHTTP(t *testing.T) {
	ctx, lamp := s.stock(t, 3)
	_, desk := s.stock(t, 1)
	if w := postCart(ctx, routes(s.instance(t)), lamp+"=1&"+desk+"=1&"+lamp+"=2"); w.Code != http.StatusOK {
		t.Errorf("got %d, %q; want 200", w.Code, w.Body)
	}
	s.wantSoldOut(ctx, t, lamp, 3)
	s.wantSoldOut(ctx, t, desk, 1)
}

// Another spelling of a SKU is another lock, so it must not reach the same row.
func (s shop) spellings(t *testing.T) {
	ctx, sku := s.stock(t, 1)
	service := s.instance(t)
	for _, spelling := range []string{strings.ToLower(sku), sku + " "} {
		must(t, service.Restock(ctx, spelling, 5))
	}
	must(t, service.Reserve(ctx, "order", Cart{sku: 1}))
	s.wantSoldOut(ctx, t, sku, 1)
}

// instance returns a Service with its own connections to the lock store.
func (s shop) instance(t *testing.T) *Service {
	t.Helper()
	c, err := config.Load("locks.yaml")
	must(t, err)
	locks, err := c.Open(t.Context())
	must(t, err)
	t.Cleanup(func() { locks.Close() })
	service, err := newService(s.repo, locks)
	must(t, err)
	return service
}

// stock creates a SKU, and returns it with a context that bounds the test.
func (s shop) stock(t *testing.T, quantity int) (context.Context, string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	sku := rand.Text()
	must(t, s.instance(t).Restock(ctx, sku, quantity))
	return ctx, sku
}

func (s shop) wantSoldOut(ctx context.Context, t *testing.T, sku string, quantity int) {
	t.Helper()
	got, err := s.repo.Totals(ctx, sku)
	if want := (Totals{Reserved: quantity}); err != nil || got != want {
		t.Errorf("got %+v, %v; want %+v", got, err, want)
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
