package sqltx

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
)

// maxConnAttempts bounds the calls of db.Conn, in case the driver fails to make every new connection.
const maxConnAttempts = 32

// Conn is db.Conn for a pool that the application uses too.
//
// pgx closes a connection whose ctx ends during a statement, as when an HTTP client hangs up. A full
// pool passes such connections on to its waiters, and fails a waiter at the third. Conn waits again.
func Conn(ctx context.Context, db *sql.DB) (*sql.Conn, error) {
	for attempt := 1; ; attempt++ {
		waits := db.Stats().WaitCount
		conn, err := db.Conn(ctx)
		gotBroken := errors.Is(err, driver.ErrBadConn) && db.Stats().WaitCount > waits
		if !gotBroken || attempt == maxConnAttempts {
			return conn, err
		}
	}
}
