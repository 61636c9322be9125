package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"github.com/interlock-go/lock"
)

// Errors of a Service.
var (
	ErrUnknownSKU = errors.New("unknown SKU")
	ErrOutOfStock = errors.New("out of stock")
	ErrQuantity   = errors.New("quantity must be a positive integer")
	ErrCart       = errors.New("invalid cart")
	ErrConflict   = errors.New("order has already reserved a different quantity")
)

// Reservation is one line of an order, and the stock that remains after it.
type Reservation struct {
	SKU                 string
	Quantity, Remaining int
}

// Totals counts the units of one SKU.
type Totals struct{ Available, Reserved int }

// Repository stores the stock. It offers no way to write without a fencing token.
type Repository interface {
	Load(ctx context.Context, tokens map[string]lock.Token, orderID string, skus []string) (map[string]Totals, error)
	Save(ctx context.Context, tokens map[string]lock.Token, orderID string, lines []Reservation) error
	Add(ctx context.Context, token lock.Token, sku string, quantity int) error
	Totals(ctx context.Context, sku string) (Totals, error)
}

// Service is safe to run in many goroutines and processes.
type Service struct {
	repo       Repository
	stock      *lock.FencedLocker // for correctness
	reports    lock.Locker        // for efficiency
	paymentURL string             // empty if orders need no payment
}

// resource names both the lock and the fence of a SKU: only tokens of one lock are ordered.
// Postgres compares the column sku exactly, as locks compare names. With citext, uuid or MySQL's
// default collation, normalize the SKU first, or one row would have several locks.
func resource(sku string) string { return "sku:" + sku }

// Reserve sets the whole cart aside for an order, or nothing. It is idempotent, so retry it after
// lock.ErrLost, fence.ErrStale or fence.ErrUnconfirmed.
func (s *Service) Reserve(ctx context.Context, orderID string, cart Cart) error {
	if err := cart.validate(); err != nil {
		return err
	}
	resources := make([]string, 0, len(cart))
	for sku := range cart {
		resources = append(resources, resource(sku))
	}
	return s.stock.DoAll(ctx, resources, func(ctx context.Context, tokens map[string]lock.Token) error {
		stock, err := s.repo.Load(ctx, tokens, orderID, cart.SKUs())
		if err != nil {
			return err
		}
		lines, err := decide(cart, stock)
		if err != nil || len(lines) == 0 {
			return err
		}
		if err := s.authorize(ctx, orderID); err != nil { // slow work goes here, while no transaction is open
			return err
		}
		return s.repo.Save(ctx, tokens, orderID, lines)
	})
}

// authorize has the payment service reserve the order's price, which lapses unless the order is shipped.
// No fence protects this call, so every holder of the locks sends the same idempotency key.
func (s *Service) authorize(ctx context.Context, orderID string) error {
	if s.paymentURL == "" {
		return nil
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, s.paymentURL, strings.NewReader(orderID)) //nolint:gosec // the operator sets the URL
	if err != nil {
		return err
	}
	request.Header.Set("Idempotency-Key", "authorize:"+url.PathEscape(orderID))
	if err := lock.Confirm(ctx); err != nil {
		return err
	}
	response, err := http.DefaultClient.Do(request) //nolint:gosec // as above
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("payment not authorized: %s", response.Status)
	}
	return nil
}

// decide returns the lines of the cart that the order has not reserved yet.
func decide(cart Cart, stock map[string]Totals) ([]Reservation, error) {
	var lines []Reservation
	for _, sku := range cart.SKUs() {
		quantity := cart[sku]
		switch totals, known := stock[sku]; {
		case !known:
			return nil, fmt.Errorf("%w %q", ErrUnknownSKU, sku)
		case totals.Reserved == quantity: // by an earlier attempt
		case totals.Reserved > 0:
			return nil, fmt.Errorf("%w of %q", ErrConflict, sku)
		case totals.Available < quantity:
			return nil, fmt.Errorf("%w: %d requested, %d available of %q", ErrOutOfStock, quantity, totals.Available, sku)
		default:
			lines = append(lines, Reservation{SKU: sku, Quantity: quantity, Remaining: totals.Available - quantity})
		}
	}
	return lines, nil
}

// Restock adds stock. Without the lock, a concurrent Reserve would overwrite it.
func (s *Service) Restock(ctx context.Context, sku string, quantity int) error {
	if quantity <= 0 {
		return ErrQuantity
	}
	return s.stock.Do(ctx, resource(sku), func(ctx context.Context, h *lock.FencedHandle) error {
		return s.repo.Add(ctx, h.Token(), sku, quantity)
	})
}

// Report sums up a SKU. It returns lock.ErrHeld if that report is already running.
func (s *Service) Report(ctx context.Context, sku string) (totals Totals, err error) {
	err = lock.TryDo(ctx, s.reports, "report:"+sku, func(ctx context.Context, _ *lock.Handle) error {
		totals, err = s.repo.Totals(ctx, sku)
		return err
	})
	return totals, err
}
