package sqltest

import (
	"context"
	"database/sql"
	"errors"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"gorm.io/gorm"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/fence"
	"github.com/interlock-go/lock/fence/pgxfence"
)

// The tests run the SQL samples from the pages, and copies of the Go samples.
func TestSamples_PagesHaveOnlyTestedCode(t *testing.T) {
	const whole = `(?s).+`
	unindent := func(code string) string { return regexp.MustCompile(`(?m)^\t+`).ReplaceAllString(code, "") }
	var testedGo string
	for _, file := range []string{"samples_test.go", "column_test.go", "order_test.go"} {
		testedGo += unindent(printed(t, file, whole))
	}
	var testedSQL []string
	for _, pattern := range []string{addTokenColumn, usualWrite, columnRead, columnWrite} {
		testedSQL = append(testedSQL, printed(t, fencingIntro, pattern)+"\n")
	}
	for _, page := range []string{fencingIntro, fencingPage} {
		blocks := regexp.MustCompile("(?ms)^```(go|sql)\n(.*?)^```$").FindAllStringSubmatch(printed(t, page, whole), -1)
		if len(blocks) == 0 {
			t.Errorf("%s has no sample: is the pattern wrong?", page)
		}
		for _, block := range blocks {
			language, code := block[1], block[2]
			tested := strings.Contains(testedGo, "\n"+unindent(code)) || strings.HasPrefix(code, "import")
			if language == "sql" {
				tested = !slices.ContainsFunc(slices.Collect(strings.Lines(code)), func(statement string) bool {
					return !slices.Contains(testedSQL, statement)
				})
			}
			if !tested {
				t.Errorf("no test runs this sample of %s:\n%s", page, code)
			}
		}
	}
}

func setUp(ctx context.Context, locker lock.Locker, db *sql.DB) (*lock.FencedLocker, error) {
	if err := fence.Postgres.Migrate(ctx, db); err != nil { // not needed for a column
		return nil, err
	}
	return lock.Fenced(locker, lock.FencingVolatile)
}

func order(ctx context.Context, inventory *lock.FencedLocker, db *sql.DB, cart map[string]int) error {
	skus := slices.Collect(maps.Keys(cart))
	return inventory.DoAll(ctx, skus, func(ctx context.Context, tokens map[string]lock.Token) error {
		return fence.Postgres.WriteAll(ctx, db, tokens, func(tx *sql.Tx) error {
			return deduct(ctx, tx, cart) // your SQL: read, check, update
		})
	})
}

func orderWithPgx(ctx context.Context, inventory *lock.FencedLocker, pool *pgxpool.Pool, cart map[string]int) error {
	skus := slices.Collect(maps.Keys(cart))
	return inventory.DoAll(ctx, skus, func(ctx context.Context, tokens map[string]lock.Token) error {
		return pgxfence.WriteAll(ctx, pool, tokens, func(tx pgx.Tx) error {
			return deductWithPgx(ctx, tx, cart)
		})
	})
}

func orderWithGORM(ctx context.Context, inventory *lock.FencedLocker, orm *gorm.DB, cart map[string]int) error {
	db, err := orm.DB()
	if err != nil {
		return err
	}
	skus := slices.Collect(maps.Keys(cart))
	return inventory.DoAll(ctx, skus, func(ctx context.Context, tokens map[string]lock.Token) error {
		return fence.Postgres.WriteAll(ctx, db, tokens, func(tx *sql.Tx) error {
			session := orm.Session(&gorm.Session{NewDB: true, Context: ctx})
			session.Statement.ConnPool = tx // without Context, this would change orm
			return deductWithGORM(session, cart)
		})
	})
}

func orderAndPay(ctx context.Context, inventory *lock.FencedLocker, db *sql.DB, cart map[string]int, charge func(context.Context, string) error) error {
	const orderID = "1"
	skus := slices.Collect(maps.Keys(cart))
	return inventory.DoAll(ctx, skus, func(ctx context.Context, tokens map[string]lock.Token) error {
		if err := lock.Confirm(ctx); err != nil { // asks the store about all locks of ctx
			return err
		}
		if err := charge(ctx, "order:"+orderID); err != nil {
			return err
		}
		return fence.Postgres.WriteAll(ctx, db, tokens, func(tx *sql.Tx) error {
			return deduct(ctx, tx, cart)
		})
	})
}

func reserve(ctx context.Context, inventory *lock.FencedLocker, db *sql.DB, sku string) error {
	return inventory.Do(ctx, sku, func(ctx context.Context, h *lock.FencedHandle) error {
		if err := fence.Postgres.Raise(ctx, db, sku, h.Token()); err != nil {
			return err
		}
		var n int
		row := db.QueryRowContext(ctx, "SELECT n FROM stock WHERE sku = $1", sku)
		if err := row.Scan(&n); err != nil {
			return err
		}
		if n == 0 {
			return errors.New("sold out")
		}
		return fence.Postgres.Write(ctx, db, sku, h.Token(), func(tx *sql.Tx) error {
			_, err := tx.ExecContext(ctx, "UPDATE stock SET n = $1 WHERE sku = $2", n-1, sku)
			return err
		})
	})
}

// The functions below stand for the reader's own SQL. They write the number that they have
// computed, so only the fence keeps the stock exact.

func deductEach(cart map[string]int, read func(sku string, n *int) error, write func(sku string, n int) error) error {
	for _, sku := range slices.Sorted(maps.Keys(cart)) {
		var n int
		if err := read(sku, &n); err != nil {
			return err
		}
		if n < cart[sku] {
			return errSoldOut
		}
		if err := write(sku, n-cart[sku]); err != nil {
			return err
		}
	}
	return nil
}

func deduct(ctx context.Context, tx *sql.Tx, cart map[string]int) error {
	return deductEach(cart, func(sku string, n *int) error {
		return tx.QueryRowContext(ctx, "SELECT n FROM stock WHERE sku = $1", sku).Scan(n)
	}, func(sku string, n int) error {
		_, err := tx.ExecContext(ctx, "UPDATE stock SET n = $1 WHERE sku = $2", n, sku)
		return err
	})
}

func deductWithPgx(ctx context.Context, tx pgx.Tx, cart map[string]int) error {
	return deductEach(cart, func(sku string, n *int) error {
		return tx.QueryRow(ctx, "SELECT n FROM stock WHERE sku = $1", sku).Scan(n)
	}, func(sku string, n int) error {
		_, err := tx.Exec(ctx, "UPDATE stock SET n = $1 WHERE sku = $2", n, sku)
		return err
	})
}

func deductWithGORM(tx *gorm.DB, cart map[string]int) error {
	return deductEach(cart, func(sku string, n *int) error {
		return tx.Model(&stockModel{}).Select("n").Where("sku = ?", sku).Scan(n).Error
	}, func(sku string, n int) error {
		return tx.Model(&stockModel{SKU: sku}).Update("n", n).Error
	})
}
