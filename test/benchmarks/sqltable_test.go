package benchmarks

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/interlock-go/lock/internal/testrig/expect"
)

var (
	sqlBare    = contestant{name: "bare: two durable writes", endless: true, open: openEach(openSQLBare)}
	sqlRelease = contestant{name: "bare: a release", endless: true, open: openSQLBare, once: deleteOnce}
	sqlOurs    = contestant{name: interlock.name, open: func(ctx context.Context, url string, o options) (client, error) {
		return interlockURL.open(ctx, strings.Replace(url, "://", "+table://", 1), o)
	}}

	sqlRows         = []contestant{sqlBare, sqlOurs}
	sqlHandOffTable = &table{name: "SQLTableHandOff", columns: handOffColumns(sqlRelease), rows: []contestant{sqlRelease, sqlOurs}}
	sqlPairTable    = &table{name: "SQLTablePair", columns: pairTableColumns(sqlBare), rows: sqlRows}
	sqlCallersTable = &table{name: "SQLTableCallers", columns: callersColumns(sqlBare), rows: sqlRows}
)

func BenchmarkSQLTable(b *testing.B) {
	runWorkloads(b, sqlServer(b),
		pair(sqlPairTable, 4*pairSlice),
		callers(sqlCallersTable, 32, long),
		handOff(sqlHandOffTable),
		contend(sqlHoldTable, 8),
	)
}

// sqlServer starts a Postgres with the bare client's table.
func sqlServer(b *testing.B) string {
	url := pgServer(b)
	c, err := pgx.Connect(b.Context(), url)
	expect.OK(b, err)
	defer c.Close(b.Context())
	_, err = c.Exec(b.Context(), "CREATE TABLE bare (name text PRIMARY KEY, ends timestamptz NOT NULL, token bigint NOT NULL)")
	expect.OK(b, err)
	return url
}

// sqlBareClient has one connection with prepared statements. It waits by polling.
type sqlBareClient struct{ c *pgx.Conn }

type sqlBareHold struct {
	c     *pgx.Conn
	name  string
	token int64
}

func openSQLBare(ctx context.Context, url string, _ options) (client, error) {
	c, err := pgx.Connect(ctx, url)
	return sqlBareClient{c}, err
}

func (c sqlBareClient) acquire(ctx context.Context, name string) (hold, error) {
	h := sqlBareHold{c: c.c, name: name}
	for ; ctx.Err() == nil; time.Sleep(pollEvery) {
		// Not with ctx: pgx would close the connection at its end.
		err := c.c.QueryRow(context.Background(), `INSERT INTO bare VALUES ($1, now() + '30s', 1) ON CONFLICT (name)
			DO UPDATE SET ends = excluded.ends, token = bare.token + 1 WHERE bare.ends <= now() RETURNING token`, name).Scan(&h.token)
		if !errors.Is(err, pgx.ErrNoRows) {
			return h, err
		}
	}
	return nil, ctx.Err()
}

func (h sqlBareHold) Release(ctx context.Context) error {
	tag, err := h.c.Exec(ctx, "UPDATE bare SET ends = '-infinity' WHERE name = $1 AND token = $2", h.name, h.token)
	if err == nil && tag.RowsAffected() != 1 {
		err = fmt.Errorf("%s was not held", h.name)
	}
	return err
}

func (c sqlBareClient) close() error { return c.c.Close(context.Background()) }
