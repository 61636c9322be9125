package pgconnect

import (
	"context"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/interlock-go/lock/internal/storekit/errclass"
	"github.com/interlock-go/lock/postgres/internal/pgerr"
)

// QueryRow sends statements, and returns the first row of the last one.
func QueryRow(ctx context.Context, pg *pgconn.PgConn, sql string) ([][]byte, error) {
	all, err := pg.Exec(ctx, sql).ReadAll()
	if err != nil || len(all) == 0 || len(all[len(all)-1].Rows) == 0 {
		return nil, err
	}
	return all[len(all)-1].Rows[0], nil
}

// Query sends a statement, and returns its rows as text.
func Query(ctx context.Context, c *pgconn.PgConn, sql string, params ...string) (rows [][]string, err error) {
	values := make([][]byte, len(params))
	for i, p := range params {
		values[i] = []byte(p)
	}
	res := c.ExecParams(ctx, sql, values, nil, nil, nil).Read()
	for _, r := range res.Rows {
		row := make([]string, len(r))
		for i, v := range r {
			row[i] = string(v)
		}
		rows = append(rows, row)
	}
	return rows, res.Err
}

// Close closes a connection, and waits at most a second for that.
func Close(pg *pgconn.PgConn) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_ = pg.Close(ctx)
}

// WithConn runs do on a temporary connection that holds no locks, and classifies the error.
func (c *Connector) WithConn(ctx context.Context, do func(*pgconn.PgConn) error) error {
	dial := func(ctx context.Context) (*pgconn.PgConn, error) { return c.Connect(ctx, QueryOptions()) }
	pg, err := c.Dialer().Hedge(ctx, dial, Close)
	if err != nil {
		return errclass.Doubt(c.Dialer(), pgerr.ClassifyLogin(ctx, err))
	}
	defer pg.Close(context.WithoutCancel(ctx)) //nolint:errcheck // it holds no locks
	return errclass.Doubt(c.Dialer(), pgerr.Classify(do(pg)))
}

// AppendArray appends an array literal to text.
func AppendArray(text []byte, numbers []int64) []byte {
	text = append(text, '{')
	for i, n := range numbers {
		if i > 0 {
			text = append(text, ',')
		}
		text = strconv.AppendInt(text, n, 10)
	}
	return append(text, '}')
}
