package pgserver

import (
	"context"
	"net"

	"github.com/jackc/pgx/v5/pgconn"
)

// Querier is a session, or a connection that holds no locks. Query uses the simple protocol, because
// Pgpool-II recognizes its own commands and pg_terminate_backend only there.
type Querier interface {
	Query(ctx context.Context, sql string) ([][]string, error)
	LocalAddr() net.Addr
}

// Plain returns a connection as a Querier.
func Plain(pg *pgconn.PgConn) Querier { return plainConn{pg} }

type plainConn struct{ *pgconn.PgConn }

func (c plainConn) LocalAddr() net.Addr { return c.Conn().LocalAddr() }

func (c plainConn) Query(ctx context.Context, sql string) (all [][]string, _ error) {
	results, err := c.Exec(ctx, sql).ReadAll()
	for _, result := range results {
		for _, row := range result.Rows {
			columns := make([]string, len(row))
			for i, value := range row {
				columns[i] = string(value)
			}
			all = append(all, columns)
		}
	}
	return all, err
}
