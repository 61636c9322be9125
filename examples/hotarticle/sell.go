package hotarticle

import (
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"
	"math"
	"strings"
	"unicode/utf8"

	"github.com/interlock-go/lock/fence"
)

// The reasons for which Buy refuses an order.
var (
	ErrSoldOut    = errors.New("sold out")
	ErrUnknownSKU = errors.New("unknown SKU")
	ErrConflict   = errors.New("the order has already bought another quantity")
	ErrInvalid    = errors.New("invalid order")
)

const maxKeyBytes = 200

//go:embed schema.sql
var schema string

// Migrate creates the tables that are missing.
func Migrate(ctx context.Context, db *sql.DB) error {
	if _, err := db.ExecContext(ctx, schema); err != nil {
		return err
	}
	return fence.Postgres.Migrate(ctx, db)
}

// validate must refuse every order that the database would refuse, since that fails a whole batch.
func validate(orderID, sku string, quantity int) error {
	for _, key := range []string{orderID, sku} {
		fits := key != "" && len(key) <= maxKeyBytes
		isText := utf8.ValidString(key) && !strings.ContainsRune(key, 0)
		if !fits || !isText {
			return fmt.Errorf("%w: %.40q: an order ID or SKU must be 1 to %d bytes of UTF-8, without NUL", ErrInvalid, key, maxKeyBytes)
		}
	}
	if quantity < 1 || quantity > math.MaxInt32 {
		return fmt.Errorf("%w: quantity %d is not from 1 to %d", ErrInvalid, quantity, math.MaxInt32)
	}
	return nil
}

// sell decides the orders one after another, and returns the result of each. It sends two statements
// for the whole batch: a statement for each order would cost a round trip under the lock.
func sell(ctx context.Context, tx *sql.Tx, sku string, batch []*order) ([]error, error) {
	available, bought, err := load(ctx, tx, sku, batch)
	if err != nil {
		return nil, err
	}
	var ids []string
	var quantities []int
	results := make([]error, len(batch))
	for i, o := range batch {
		earlier, isRepeat := bought[o.id]
		switch {
		case isRepeat && earlier != o.quantity:
			results[i] = ErrConflict
		case isRepeat: // already sold
		case o.quantity > available:
			results[i] = ErrSoldOut
		default:
			available -= o.quantity
			bought[o.id] = o.quantity
			ids = append(ids, o.id)
			quantities = append(quantities, o.quantity)
		}
	}
	if len(ids) == 0 {
		return results, nil
	}
	_, err = tx.ExecContext(ctx, `
		WITH sold AS (
			INSERT INTO sales (sku, order_id, quantity)
			SELECT $1, * FROM unnest($2::text[], $3::int[]) RETURNING quantity)
		UPDATE stock SET available = available - (SELECT sum(quantity) FROM sold) WHERE sku = $1`, sku, ids, quantities)
	return results, err
}

// load returns the stock of sku and, by order ID, what the batch's orders have already bought of it.
func load(ctx context.Context, tx *sql.Tx, sku string, batch []*order) (available int, bought map[string]int, err error) {
	ids := make([]string, len(batch))
	for i, o := range batch {
		ids[i] = o.id
	}
	rows, err := tx.QueryContext(ctx, `
		SELECT available, order_id, quantity
		FROM stock LEFT JOIN sales ON sales.sku = stock.sku AND order_id = ANY($2)
		WHERE stock.sku = $1`, sku, ids)
	if err != nil {
		return 0, nil, err
	}
	defer rows.Close()
	known := false
	bought = make(map[string]int)
	for rows.Next() {
		var id sql.Null[string]
		var quantity sql.Null[int]
		if err := rows.Scan(&available, &id, &quantity); err != nil {
			return 0, nil, err
		}
		known = true
		if id.Valid {
			bought[id.V] = quantity.V
		}
	}
	if err := rows.Err(); err != nil {
		return 0, nil, err
	}
	if !known {
		return 0, nil, ErrUnknownSKU
	}
	return available, bought, nil
}
