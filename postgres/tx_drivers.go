package postgres

import (
	"context"
	"database/sql"
	"fmt"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"
)

// txConn is a user's transaction, whatever its driver.
type txConn interface {
	// exec runs statements until one fails, and returns the row count of the last.
	exec(ctx context.Context, statements ...txStatement) (int64, error)
	// column returns the values of a query with one column.
	column(ctx context.Context, query, arg string) ([]string, error)
}

// txStatement is a statement whose arguments are integers or array literals of integers.
// Package sqltx has the rules for its text.
type txStatement struct {
	text string
	args []any
}

func txSQL(text string, args ...any) txStatement { return txStatement{text, args} }

type pgxTx struct{ pgx.Tx }

// exec inlines the arguments. That takes one round trip, and leaves no portal, whose snapshot
// would last until the next statement.
func (tx pgxTx) exec(ctx context.Context, statements ...txStatement) (int64, error) {
	texts := make([]string, len(statements))
	for i, st := range statements {
		texts[i] = st.text
		for n, arg := range st.args {
			texts[i] = strings.ReplaceAll(texts[i], "$"+strconv.Itoa(n+1), fmt.Sprintf("'%v'", arg))
		}
	}
	tag, err := tx.Exec(ctx, strings.Join(texts, "; "))
	return tag.RowsAffected(), err
}

func (tx pgxTx) column(ctx context.Context, query, arg string) ([]string, error) {
	rows, err := tx.Query(ctx, query, pgx.QueryExecModeExec, arg) // a pooler may not support prepared statements
	if err != nil {
		return nil, err
	}
	return pgx.CollectRows(rows, pgx.RowTo[string])
}

type sqlTx struct{ SQLTx }

// exec sends one statement at a time, with parameters: a wrapper such as GORM's may prepare
// and cache every text.
func (tx sqlTx) exec(ctx context.Context, statements ...txStatement) (rows int64, err error) {
	var result sql.Result
	for _, st := range statements {
		if result, err = tx.ExecContext(ctx, st.text, st.args...); err != nil {
			return 0, err
		}
	}
	return result.RowsAffected()
}

func (tx sqlTx) column(ctx context.Context, query, arg string) ([]string, error) {
	rows, err := tx.QueryContext(ctx, query, arg)
	if err != nil {
		return nil, err
	}
	defer rows.Close() //nolint:errcheck // rows.Err reports it
	var values []string
	for rows.Next() {
		var value string
		if err := rows.Scan(&value); err != nil {
			return nil, err
		}
		values = append(values, value)
	}
	return values, rows.Err()
}
