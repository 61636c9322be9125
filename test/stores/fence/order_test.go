package sqltest

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/fence"
	"github.com/interlock-go/lock/internal/stores/memstore"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// placeOrder checks and deducts any number of articles with two statements.
func placeOrder(ctx context.Context, inventory *lock.FencedLocker, db *sql.DB, cart map[string]int) error {
	lines, _ := json.Marshal(cart) // {"desk":1,"lamp":3}
	skus := slices.Collect(maps.Keys(cart))
	return inventory.DoAll(ctx, skus, func(ctx context.Context, tokens map[string]lock.Token) error {
		return fence.Postgres.WriteAll(ctx, db, tokens, func(tx *sql.Tx) error {
			var inStock int
			row := tx.QueryRowContext(ctx, `SELECT count(*) FROM stock, json_each_text($1) line
				WHERE sku = line.key AND line.value::int BETWEEN 1 AND n`, string(lines))
			if err := row.Scan(&inStock); err != nil {
				return err
			}
			if inStock < len(cart) {
				return errors.New("not available")
			}
			_, err := tx.ExecContext(ctx, `UPDATE stock SET n = n - line.value::int
				FROM json_each_text($1) line WHERE sku = line.key`, string(lines))
			return err
		})
	})
}

// orderWithChecks does without DoAll and WriteAll.
func orderWithChecks(ctx context.Context, inventory *lock.FencedLocker, d fence.SQL, db *sql.DB, order map[string]int) error {
	skus := slices.Sorted(maps.Keys(order)) // a fixed order prevents deadlocks in the database
	locks, err := lock.All(ctx, inventory.Unwrap(), skus, lock.WithToken())
	if err != nil {
		return err
	}
	defer locks.Release(ctx)
	locked, cancel := locks.Join(ctx) // ends if any of the locks is lost
	defer cancel()

	first, _ := locks[0].Token()
	return d.Write(locked, db, skus[0], first, func(tx *sql.Tx) error {
		for _, h := range locks[1:] {
			token, _ := h.Token()
			if err := d.Check(locked, tx, h.Name(), token); err != nil {
				return err
			}
		}
		for _, sku := range skus { // read only after the last Check
			var n int
			if err := tx.QueryRowContext(locked, "SELECT n FROM stock WHERE sku = $1", sku).Scan(&n); err != nil {
				return err
			}
			if n < order[sku] {
				return fmt.Errorf("%s is sold out", sku)
			}
			if _, err := tx.ExecContext(locked, "UPDATE stock SET n = $1 WHERE sku = $2", n-order[sku], sku); err != nil {
				return err
			}
		}
		return nil
	})
}

func newInventory(t *testing.T) *lock.FencedLocker {
	locker, err := lock.New(memstore.New())
	must(t, err)
	t.Cleanup(func() { _ = locker.Close() })
	inventory, err := lock.Fenced(locker, lock.FencingVolatile)
	must(t, err)
	return inventory
}

func orderOfSeveralArticles(t *testing.T, d *database) {
	ctx, db, inventory := expect.Context(t), openForRecipe(t, *d), newInventory(t)
	large := map[string]int{"a": 1}
	for i := range 20 { // more than get advisory locks on Postgres
		sku := fmt.Sprint("b", i)
		large[sku] = 1
		exec(t, d.DB, "INSERT INTO stock VALUES ('"+sku+"', 1000)")
	}
	orders := []map[string]int{large, {"b9": 1}, {"b9": 1, "a": 1}, {"b1": 1, "b9": 1}}
	var sold atomic.Int64
	place := func(order map[string]int) error {
		err := orderWithChecks(ctx, inventory, d.SQL, db, order)
		if err == nil {
			sold.Add(int64(len(order)))
		}
		return err
	}
	contend(t, func(i int) error { return place(orders[i]) })
	wantErrorIs(t, "an empty order", place(nil), lock.ErrInvalid)
	if err := place(map[string]int{"a": 1, "b9": 1001}); err == nil || err.Error() != "b9 is sold out" {
		t.Errorf("got %v, want b9 sold out", err)
	}
	must(t, d.Raise(ctx, db, "b9", math.MaxInt64))
	err := place(large)
	if stale, ok := errors.AsType[*fence.StaleError](err); !ok || stale.Resource != "b9" {
		t.Errorf("got %v, want the last article to be stale", err)
	}
	var gone int64
	must(t, d.QueryRowContext(ctx, "SELECT SUM(1000 - n) FROM stock").Scan(&gone))
	if gone != sold.Load() {
		t.Errorf("%d items were sold, and the stock shows %d", sold.Load(), gone)
	}
}

func recipeTakesCart(t *testing.T, c *libraryClient) {
	const odd = `b", {'`
	ctx, inventory, before := expect.Context(t), newInventory(t), c.stock(t)
	exec(t, c.DB, "DELETE FROM interlock_fence") // inventory counts its own tokens
	defer exec(t, c.DB, "DELETE FROM interlock_fence; DELETE FROM stock WHERE sku <> 'a'")
	_, err := c.ExecContext(ctx, "INSERT INTO stock VALUES ($1, $2)", odd, contenders*turns)
	must(t, err)
	contend(t, func(int) error { return placeOrder(ctx, inventory, c.DB, map[string]int{"a": 2, odd: 1}) })
	for _, cart := range []map[string]int{{"a": 1, odd: 1}, {"a": 1, "unknown": 1}, {"a": -1}} {
		if err := placeOrder(ctx, inventory, c.DB, cart); err == nil || err.Error() != "not available" {
			t.Errorf("%v: got %v, want it not available", cart, err)
		}
	}
	wantErrorIs(t, "an empty cart", placeOrder(ctx, inventory, c.DB, nil), lock.ErrInvalid)
	must(t, c.Raise(ctx, c.DB, odd, math.MaxInt64))
	wantErrorIs(t, "a stale article", placeOrder(ctx, inventory, c.DB, map[string]int{"a": 1, odd: 1}), fence.ErrStale)
	wantSold(t, c.database, before, 2*contenders*turns)
}
