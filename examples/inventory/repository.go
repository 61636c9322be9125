package main

import (
	"context"
	"database/sql"
	_ "embed"
	"errors"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/fence"
)

//go:embed schema.sql
var schema string

// Postgres is a Repository. Every method with a token returns fence.ErrStale, and changes
// nothing, if the database has seen a higher token for any of its SKUs.
type Postgres struct{ DB *sql.DB }

// Migrate creates the tables that are missing.
func (p Postgres) Migrate(ctx context.Context) error {
	if _, err := p.DB.ExecContext(ctx, schema); err != nil {
		return err
	}
	return fence.Postgres.Migrate(ctx, p.DB)
}

// Load returns the stock of each known SKU, and how much of it the order has reserved. It records the
// tokens before it reads, so no earlier holder can change these numbers afterwards.
func (p Postgres) Load(ctx context.Context, tokens map[string]lock.Token, orderID string, skus []string) (map[string]Totals, error) {
	stock := make(map[string]Totals)
	err := fence.Postgres.WriteAll(ctx, p.DB, tokens, func(tx *sql.Tx) error {
		rows, err := tx.QueryContext(ctx, `
			SELECT s.sku, s.available, coalesce(r.quantity, 0)
			FROM stock s LEFT JOIN reservations r ON r.sku = s.sku AND r.order_id = $1
			WHERE s.sku = ANY($2)`, orderID, skus)
		if err != nil {
			return err
		}
		defer rows.Close()
		for rows.Next() {
			var sku string
			var t Totals
			if err := rows.Scan(&sku, &t.Available, &t.Reserved); err != nil {
				return err
			}
			stock[sku] = t
		}
		return rows.Err()
	})
	return stock, err
}

// Save stores the reservations and the stock that remains, in one transaction.
func (p Postgres) Save(ctx context.Context, tokens map[string]lock.Token, orderID string, lines []Reservation) error {
	skus, quantities, remaining := make([]string, len(lines)), make([]int, len(lines)), make([]int, len(lines))
	for i, line := range lines {
		skus[i], quantities[i], remaining[i] = line.SKU, line.Quantity, line.Remaining
	}
	return fence.Postgres.WriteAll(ctx, p.DB, tokens, func(tx *sql.Tx) error {
		_, err := tx.ExecContext(ctx, `
			UPDATE stock SET available = line.remaining
			FROM unnest($1::text[], $2::int[]) AS line (sku, remaining) WHERE stock.sku = line.sku`, skus, remaining)
		if err != nil {
			return err
		}
		_, err = tx.ExecContext(ctx, `
			INSERT INTO reservations (order_id, sku, quantity)
			SELECT $1, * FROM unnest($2::text[], $3::int[])`, orderID, skus, quantities)
		return err
	})
}

// Add increases the stock of a SKU, which it creates if necessary.
func (p Postgres) Add(ctx context.Context, token lock.Token, sku string, quantity int) error {
	return fence.Postgres.Write(ctx, p.DB, resource(sku), token, func(tx *sql.Tx) error {
		_, err := tx.ExecContext(ctx, `
			INSERT INTO stock (sku, available) VALUES ($1, $2)
			ON CONFLICT (sku) DO UPDATE SET available = stock.available + excluded.available`, sku, quantity)
		return err
	})
}

// Totals needs no token, because no write depends on its result.
func (p Postgres) Totals(ctx context.Context, sku string) (Totals, error) {
	var t Totals
	err := p.DB.QueryRowContext(ctx, `
		SELECT available, (SELECT coalesce(sum(quantity), 0) FROM reservations WHERE sku = $1)
		FROM stock WHERE sku = $1`, sku).Scan(&t.Available, &t.Reserved)
	if errors.Is(err, sql.ErrNoRows) {
		err = ErrUnknownSKU
	}
	return t, err
}
