package sqltest

import (
	"context"
	"database/sql"
	"errors"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/fence"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/locktest"
)

// tokenColumn runs the SQL samples of docs/fencing.md. Its methods return sql.ErrNoRows if a
// statement matches no row.
type tokenColumn struct {
	*database
	readSQL, writeSQL string // without readSQL, a SELECT reads the stock
}

var numberedParameter = regexp.MustCompile(`\$\d`)

// update runs a statement, on MySQL in the form that the page describes.
func (c tokenColumn) update(ctx context.Context, statement string, args ...any) error {
	if c.SQL == fence.MySQL {
		numbered := args
		args = nil
		statement = numberedParameter.ReplaceAllStringFunc(statement, func(parameter string) string {
			args = append(args, numbered[parameter[1]-'1'])
			return "?"
		})
		statement = strings.Replace(statement, " RETURNING n", "", 1)
	}
	if strings.Contains(statement, "RETURNING") {
		return c.QueryRowContext(ctx, statement, args...).Scan(new(int))
	}
	result, err := c.ExecContext(ctx, statement, args...)
	if err != nil {
		return err
	}
	if rows, err := result.RowsAffected(); err != nil || rows > 0 {
		return err
	}
	return sql.ErrNoRows
}

func (c tokenColumn) read(ctx context.Context, sku string, token lock.Token) (n int, err error) {
	switch {
	case c.readSQL == "":
	case c.SQL == fence.MySQL:
		if err := c.update(ctx, c.readSQL, sku, token); err != nil {
			return 0, err
		}
	default:
		err = c.QueryRowContext(ctx, c.readSQL, sku, token).Scan(&n)
		return n, err
	}
	err = c.QueryRowContext(ctx, c.rebind("SELECT n FROM stock WHERE sku = ?"), sku).Scan(&n)
	return n, err
}

func (c tokenColumn) write(ctx context.Context, sku string, token lock.Token, n int) error {
	return c.update(ctx, c.writeSQL, sku, token, n)
}

func (c tokenColumn) sell(ctx context.Context, sku string, token lock.Token) error {
	n, err := c.read(ctx, sku, token)
	if err != nil {
		return err
	}
	time.Sleep(2 * time.Millisecond) // lets other holders overtake
	return c.write(ctx, sku, token, n-1)
}

// sellTwice lets two buyers read before either writes. It returns the accepted sales and the deducted items.
func (c tokenColumn) sellTwice(t *testing.T, first, second func() lock.Token) (sold, deducted int) {
	ctx, before := expect.Context(t), c.stock(t)
	var writes []func() error
	for _, acquire := range []func() lock.Token{first, second} {
		token := acquire()
		n, err := c.read(ctx, "a", token)
		must(t, err)
		writes = append(writes, func() error { return c.write(ctx, "a", token, n-1) })
	}
	for _, write := range writes {
		if err := write(); !errors.Is(err, sql.ErrNoRows) {
			must(t, err)
			sold++
		}
	}
	return sold, before - c.stock(t)
}

func testColumnStatements(t *testing.T, d *database) {
	if d.SQL == fence.MySQL {
		d.DB = connect(t, d.driver, d.dsn+"?"+printed(t, fencingIntro, `clientFoundRows=\w+`))
	}
	exec(t, d.DB, printed(t, fencingIntro, addTokenColumn))
	usual := tokenColumn{database: d, writeSQL: printed(t, fencingIntro, usualWrite)}
	safe := tokenColumn{d, printed(t, fencingIntro, columnRead), printed(t, fencingIntro, columnWrite)}

	t.Run("holders in turn", func(t *testing.T) { statementsInTurn(t, safe) })
	t.Run("paused holder", func(t *testing.T) { statementsWithPausedHolder(t, usual, safe) })
	t.Run("contention", func(t *testing.T) { statementsUnderContention(t, safe) })
}

func statementsInTurn(t *testing.T, c tokenColumn) {
	for _, step := range []struct {
		what, sku string
		token     lock.Token
		want      error
		left      int
	}{
		{"no token, on NULL", "a", 0, sql.ErrNoRows, 1000},
		{"the first holder", "a", 5, nil, 999},
		{"the same holder again", "a", 5, nil, 998},
		{"a stale holder", "a", 4, sql.ErrNoRows, 998},
		{"an unknown SKU", "missing", 5, sql.ErrNoRows, 998},
		{"the next holder", "a", 1 << 60, nil, 997},
	} {
		wantErrorIs(t, step.what, c.sell(expect.Context(t), step.sku, step.token), step.want)
		if left := c.stock(t); left != step.left {
			t.Fatalf("%s: %d are left, want %d", step.what, left, step.left)
		}
	}
}

func statementsWithPausedHolder(t *testing.T, usual, safe tokenColumn) {
	ctx, locks := expect.Context(t), locktest.New(t)
	var latest lock.Token
	sameHolder := func() lock.Token { return latest }
	nextHolder := func() lock.Token { // waits until the previous holder's lock has expired
		h, err := locks.Another().Acquire(ctx, "a", lock.WithToken(), lock.TTL(100*time.Millisecond), lock.NoRenew())
		must(t, err)
		latest, _ = h.Token()
		return latest
	}
	nextHolderWithRaise := func() lock.Token {
		must(t, usual.Raise(ctx, usual.DB, "a", nextHolder()))
		return latest
	}
	for _, c := range []struct {
		what          string
		column        tokenColumn
		first, second func() lock.Token
		sold          int
	}{
		{"the two statements", safe, nextHolder, nextHolder, 1},
		{"the two statements, overlapping with one token", safe, sameHolder, sameHolder, 2},
		{"the usual statement", usual, nextHolder, nextHolder, 2},
		{"the usual statement after Raise", usual, nextHolderWithRaise, nextHolderWithRaise, 2},
	} {
		exec(t, c.column.DB, "UPDATE stock SET last_token = 0")
		if sold, deducted := c.column.sellTwice(t, c.first, c.second); sold != c.sold || deducted != 1 {
			t.Errorf("%s: %d sold and %d deducted, want %d and 1", c.what, sold, deducted, c.sold)
		}
	}
}

// Each sale has the next token, as if every holder had paused past its TTL.
func statementsUnderContention(t *testing.T, c tokenColumn) {
	ctx, before := expect.Context(t), c.stock(t)
	var holders, sales atomic.Int64
	contend(t, func(int) error {
		err := c.sell(ctx, "a", lock.Token(1<<61+holders.Add(1)))
		if errors.Is(err, sql.ErrNoRows) {
			return nil
		}
		sales.Add(1)
		return err
	})
	wantSold(t, c.database, before, sales.Load())
}
