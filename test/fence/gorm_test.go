package sqltest

import (
	"errors"
	"testing"

	"gorm.io/driver/mysql"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/fence"
)

// With PrepareStmt, GORM wraps its *sql.Tx.
func gormTransaction(t *testing.T, d *database) {
	// SQLite accepts the MySQL dialect of these statements, and GORM's own driver needs cgo.
	dialect := mysql.New(mysql.Config{Conn: d.DB, SkipInitializeWithVersion: true})
	if d.driver == "pgx" {
		dialect = postgres.New(postgres.Config{Conn: d.DB})
	}
	for resource, prepare := range map[string]bool{"plain": false, "prepared": true} {
		db, err := gorm.Open(dialect, &gorm.Config{PrepareStmt: prepare})
		must(t, err)
		sell := func(token lock.Token, outcome error) error {
			return db.Transaction(func(tx *gorm.DB) error {
				if err := d.CheckTx(t.Context(), tx.Statement.ConnPool.(fence.Tx), resource, token); err != nil {
					return err
				}
				return errors.Join(tx.Table("stock").Where("sku = ?", "a").Update("n", gorm.Expr("n - 1")).Error, outcome)
			})
		}
		must(t, sell(6, nil))
		if err := sell(5, nil); !errors.Is(err, fence.ErrStale) {
			t.Errorf("%s: 5 after 6: %v", resource, err)
		}
		abort := errors.New("abort")
		if err := sell(7, abort); !errors.Is(err, abort) {
			t.Errorf("%s: got %v, want %v", resource, err, abort)
		}
		must(t, sell(6, nil)) // token 7 was rolled back
		if _, ok := db.Statement.ConnPool.(fence.Tx); ok {
			t.Errorf("%s: the pool passes for a transaction", resource)
		}
	}
	var n int
	must(t, d.QueryRowContext(t.Context(), "SELECT n FROM stock").Scan(&n))
	if n != 996 {
		t.Errorf("stock is %d after four sales, want 996", n)
	}
}
