package postgres

import (
	"bytes"
	"context"
	"net"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
)

// querier is a session, or a connection that holds no locks. query uses the simple protocol, because
// Pgpool-II recognizes its own commands and pg_terminate_backend only there.
type querier interface {
	query(ctx context.Context, sql string) ([][]string, error)
	localAddr() net.Addr
}

func (s *session) localAddr() net.Addr { return s.conn.LocalAddr() }

func (s *session) query(ctx context.Context, sql string) (all [][]string, _ error) {
	rows, err := s.rows(ctx, &statement{sql: sql})
	for _, row := range rows {
		all = append(all, splitColumns(row))
	}
	return all, err
}

type plainConn struct{ *pgconn.PgConn }

func (c plainConn) localAddr() net.Addr { return c.Conn().LocalAddr() }

func (c plainConn) query(ctx context.Context, sql string) (all [][]string, _ error) {
	results, err := c.Exec(ctx, sql).ReadAll()
	for _, result := range results {
		for _, row := range result.Rows {
			all = append(all, splitColumns(joinColumns(row)))
		}
	}
	return all, err
}

// joinColumns encodes a row as one string for a [reply]. Postgres text cannot contain the separator.
func joinColumns(row [][]byte) string  { return string(bytes.Join(row, []byte{0})) }
func splitColumns(row string) []string { return strings.Split(row, "\x00") }
