package benchmarks

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/interlock-go/lock"
)

var (
	sqlBare = contestant{name: "bare: two durable UPDATEs", open: openSQLBare}
	sqlOurs = contestant{name: interlock.name, open: func(ctx context.Context, url string, o options) (client, error) {
		l, err := lock.Open(ctx, strings.Replace(url, "://", "+table://", 1), lock.TTL(o.ttl))
		return lockerClient{l, func() error { return nil }}, err
	}}

	sqlPairTable    = &table{name: "SQLTablePair", columns: pairTableColumns(sqlBare), rows: []contestant{sqlBare, sqlOurs}}
	sqlCallersTable = &table{name: "SQLTableCallers", columns: callersColumns(sqlBare), rows: []contestant{sqlBare, sqlOurs}}
)

func BenchmarkSQLTablePair(b *testing.B)    { pair(b, sqlPairTable, pgServer(b), 64, 4*pairSlice) }
func BenchmarkSQLTableCallers(b *testing.B) { callers(b, sqlCallersTable, pgServer(b), 32, long) }

// sqlBareClient has prepared statements, a connection for each caller, and its rows in advance.
type sqlBareClient struct{ pool *pgxpool.Pool }

type sqlBareHold struct {
	pool  *pgxpool.Pool
	name  string
	token int64
}

func openSQLBare(ctx context.Context, url string, _ options) (client, error) {
	pool, err := pgxpool.New(ctx, url+"&pool_max_conns=32")
	if err != nil {
		return nil, err
	}
	_, err = pool.Exec(ctx, `CREATE TABLE bare (name text PRIMARY KEY, ends timestamptz NOT NULL DEFAULT now(), token bigint NOT NULL DEFAULT 0);
		INSERT INTO bare (name) SELECT 'first' UNION SELECT kind || n FROM unnest(ARRAY['pair:', 'callers:']) kind, generate_series(0, 4095) n`)
	return sqlBareClient{pool}, err
}

func (c sqlBareClient) acquire(ctx context.Context, name string) (hold, error) {
	h := sqlBareHold{pool: c.pool, name: name}
	err := c.pool.QueryRow(ctx, "UPDATE bare SET ends = now() + '30s', token = token + 1 WHERE name = $1 AND ends <= now() RETURNING token", name).Scan(&h.token)
	return h, err
}

func (h sqlBareHold) Release(ctx context.Context) error {
	tag, err := h.pool.Exec(ctx, "UPDATE bare SET ends = now() WHERE name = $1 AND token = $2", h.name, h.token)
	if err == nil && tag.RowsAffected() != 1 {
		err = fmt.Errorf("%s was not held", h.name)
	}
	return err
}

func (c sqlBareClient) close() error {
	c.pool.Close()
	return nil
}
