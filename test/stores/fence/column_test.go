package sqltest

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"encoding/json"
	"errors"
	"os"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/uptrace/bun"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/fence"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// updateStock is the recipe in docs/fencing-details.md.
func updateStock(ctx context.Context, db *sql.DB, sku string, token lock.Token, change func(n int) (int, error)) error {
	if err := fence.Presentable(sku, token); err != nil {
		return err // lock.ErrNoToken for a lock without a token
	}
	// The end of the lock must not interrupt the commit.
	txCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 30*time.Second)
	defer cancel()
	tx, err := db.BeginTx(txCtx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback()

	var n int
	var last lock.Token // NULL is read as 0
	row := tx.QueryRowContext(ctx, "SELECT n, last_token FROM stock WHERE sku = $1 FOR UPDATE", sku)
	if err := row.Scan(&n, &last); err != nil {
		return err // sql.ErrNoRows for an unknown sku
	}
	if last > token {
		return &fence.StaleError{Resource: sku, Presented: token, Highest: last}
	}
	if n, err = change(n); err != nil {
		return err
	}
	_, err = tx.ExecContext(ctx, "UPDATE stock SET n = $1, last_token = $2 WHERE sku = $3", n, token, sku)
	if err != nil {
		return err
	}
	return tx.Commit()
}

const (
	fencingIntro = "../../../docs/fencing.md"
	fencingPage  = "../../../docs/fencing-details.md"
)

// These patterns find the SQL samples in fencingIntro.
const (
	addTokenColumn = `ALTER TABLE stock .*;`
	usualWrite     = `UPDATE stock SET n = .*, last_token = .*;`
	columnRead     = `UPDATE stock SET last_token = .*;`
	columnWrite    = `UPDATE stock SET n = \S+ WHERE .*;`
)

// printed returns the first match of pattern in a file.
func printed(t *testing.T, path, pattern string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	must(t, err)
	match := regexp.MustCompile(pattern).FindString(strings.ReplaceAll(string(text), "\r\n", "\n"))
	if match == "" {
		t.Fatalf("%s has no match of %s", path, pattern)
	}
	return match
}

// editingConnector changes each statement as the page tells its reader to.
type editingConnector struct {
	driver driver.Driver
	dsn    string
	edit   *strings.Replacer
}

func (c editingConnector) Driver() driver.Driver { return c.driver }

func (c editingConnector) Connect(context.Context) (driver.Conn, error) {
	conn, err := c.driver.Open(c.dsn)
	return editingConn{conn, c.edit}, err
}

type editingConn struct {
	driver.Conn
	edit *strings.Replacer
}

func (c editingConn) Prepare(query string) (driver.Stmt, error) {
	return c.Conn.Prepare(c.edit.Replace(query))
}

func openForRecipe(t *testing.T, d database) *sql.DB {
	if d.SQL == fence.Postgres {
		return d.DB
	}
	edit := strings.NewReplacer("$1", "?", "$2", "?", "$3", "?")
	if d.SQL == fence.SQLite {
		edit = strings.NewReplacer("FOR UPDATE", "")
		path, _, _ := strings.Cut(d.dsn, "?")
		d.dsn = path + printed(t, fencingPage, `\?_txlock=[\w&=()]+`)
	}
	db := sql.OpenDB(editingConnector{d.Driver(), d.dsn, edit})
	t.Cleanup(func() { _ = db.Close() })
	return db
}

type stockModel struct {
	bun.BaseModel `bun:"table:stock" gorm:"-"`
	SKU           string `gorm:"primaryKey;size:40"`
	N             int64  `gorm:"not null"`
	LastToken     lock.Token
}

func (stockModel) TableName() string { return "stock" }

func testOwnColumn(t *testing.T, create func(*testing.T) *database) {
	t.Run("statements", func(t *testing.T) { testColumnStatements(t, create(t)) })
	for name, addColumn := range map[string]func(*testing.T, *database){
		"ALTER TABLE": func(t *testing.T, d *database) { exec(t, d.DB, printed(t, fencingIntro, addTokenColumn)) },
		"GORM": func(t *testing.T, d *database) {
			if d.SQL == fence.SQLite { // see openGORM: AutoMigrate would look for the column in MySQL's catalog
				must(t, openGORM(t, d, false).Migrator().AddColumn(&stockModel{}, "LastToken"))
			} else {
				must(t, openGORM(t, d, false).AutoMigrate(&stockModel{}))
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			d := create(t)
			addColumn(t, d)
			t.Run("model without a token", func(t *testing.T) { modelWithoutToken(t, d) })
			t.Run("holders in turn", func(t *testing.T) { recipeInTurn(t, d) })
			t.Run("contention", func(t *testing.T) { recipeUnderContention(t, d) })
		})
	}
}

func modelWithoutToken(t *testing.T, d *database) {
	db := openGORM(t, d, false)
	must(t, db.Create(&stockModel{SKU: "gorm"}).Error)
	exec(t, d.DB, "INSERT INTO stock VALUES ('zero', 0, 0)")
	skus := []string{"a", "gorm", "zero"}
	if d.SQL != fence.SQLite {
		_, err := openBun(d).NewInsert().Model(&stockModel{SKU: "bun"}).Exec(t.Context())
		must(t, err)
		skus = append(skus, "bun")
	}
	for _, sku := range skus {
		var loaded, decoded stockModel
		must(t, db.First(&loaded, "sku = ?", sku).Error)
		text, err := json.Marshal(loaded)
		must(t, err)
		must(t, json.Unmarshal(text, &decoded))
		if decoded != loaded || loaded.LastToken != 0 {
			t.Errorf("loaded %+v, and decoded %+v from %s", loaded, decoded, text)
		}
	}

	exec(t, d.DB, "CREATE TABLE required_tokens (sku VARCHAR(40), last_token BIGINT NOT NULL DEFAULT 0)")
	type requiredToken struct {
		SKU       string
		LastToken lock.Token `gorm:"default:0"`
	}
	must(t, db.Create(&requiredToken{SKU: "a"}).Error)
}

func recipeInTurn(t *testing.T, d *database) {
	db, soldOut := openForRecipe(t, *d), errors.New("sold out")
	keep := func(n int) (int, error) { return n, nil }
	sell := func(n int) (int, error) { return n - 1, nil }
	writeLater := func(int) (int, error) { return 997, nil }
	for _, step := range []struct {
		what, sku string
		token     lock.Token
		change    func(int) (int, error)
		want      error
		left      int
	}{
		{"no token, on NULL", "a", 0, sell, lock.ErrNoToken, 1000},
		{"the first holder", "a", 5, sell, nil, 999},
		{"the same holder again", "a", 5, sell, nil, 998},
		{"a stale holder", "a", 4, sell, fence.ErrStale, 998},
		{"a missing row", "missing", 5, sell, sql.ErrNoRows, 998},
		{"an error of change", "a", 9, func(int) (int, error) { return 0, soldOut }, soldOut, 998},
		{"a holder reads, changes no value, and pauses", "a", 5, keep, nil, 998},
		{"its successor reads", "a", 1 << 60, keep, nil, 998},
		{"the paused holder writes", "a", 5, writeLater, fence.ErrStale, 998},
		{"its successor writes", "a", 1 << 60, writeLater, nil, 997},
	} {
		wantErrorIs(t, step.what, updateStock(expect.Context(t), db, step.sku, step.token, step.change), step.want)
		if left := d.stock(t); left != step.left {
			t.Fatalf("%s: %d are left, want %d", step.what, left, step.left)
		}
	}
}

// Each holder pauses between its read and its write.
func recipeUnderContention(t *testing.T, d *database) {
	ctx, db, before := expect.Context(t), openForRecipe(t, *d), d.stock(t)
	var calls, sales, latest atomic.Int64
	contend(t, func(int) error {
		token := 1<<60 + calls.Add(1)/3
		err := updateStock(ctx, db, "a", lock.Token(token), func(n int) (int, error) {
			if previous := latest.Swap(token); previous > token {
				t.Errorf("token %d was accepted after %d", token, previous)
			}
			time.Sleep(2 * time.Millisecond)
			return n - 1, nil
		})
		if errors.Is(err, fence.ErrStale) {
			return nil
		}
		sales.Add(1)
		return err
	})
	wantSold(t, d, before, sales.Load())
}
