package leasetable

import (
	"cmp"
	"context"
	"database/sql"
	sqldriver "database/sql/driver"
	"net"
	"time"

	"github.com/interlock-go/lock/internal/storekit/checkup"
	"github.com/interlock-go/lock/internal/storekit/dialer"
)

// AddressTimeout limits a login at one of several addresses, so that a silent one leaves time for the next.
const AddressTimeout = 3 * time.Second

// Source is where a store gets its connections.
type Source struct {
	// Connect makes a connection. It sets its own time limit: ctx ends with the store, or in favor of a later attempt.
	Connect func(ctx context.Context) (Conn, error)
	// OpenError classifies the error of the first Connect.
	OpenError func(error) error
	// Permanent, if not nil, reports the permanent errors of the client library.
	Permanent func(error) bool
	// Dialer makes the connections. It is nil if they are borrowed.
	Dialer *dialer.Dialer
	// Watch, if not nil, runs until ctx ends, and reports promotions to the store: see promotion.go.
	Watch func(ctx context.Context, s *Store)
	// Close is called when the store is closed.
	Close func()
	// Size is the most connections at a time.
	Size int
	// URLFindings go to the log at the start, and to "interlock doctor".
	URLFindings []checkup.Finding
	// MustExist makes Open return ErrNoTable instead of creating the table, or inspecting a missing one.
	MustExist bool

	shared *sql.DB // the application's pool, if the connections are borrowed from it
}

// Borrow returns a Source on the application's pool.
func Borrow(db *sql.DB) Source {
	const unlimited = 1 << 20 // db has its own limit
	return Source{shared: db, Size: unlimited, Close: func() {}, Connect: func(ctx context.Context) (Conn, error) {
		conn, err := db.Conn(ctx)
		return SQLConn{Conn: conn}, err
	}}
}

// Conn runs statements. Arguments are strings and int64s.
type Conn interface {
	// Query calls row for each row of the result.
	Query(ctx context.Context, row func(Scanner) error, query string, args ...any) error
	// Exec returns the number of rows that the statement changed.
	Exec(ctx context.Context, statement string, args ...any) (int64, error)
	Ping(ctx context.Context) error
	// Broken reports whether the connection is known to be closed. It sends nothing.
	Broken() bool
	// TxStatus returns the status in the server's last reply. It sends nothing.
	TxStatus() TxStatus
	// Socket returns the connection of package dialer, or nil.
	Socket() net.Conn
	// Release closes the connection. A borrowed one goes back to its pool, unless discard is set.
	Release(discard bool)
}

// Scanner reads the columns of one row.
type Scanner interface{ Scan(dest ...any) error }

// SQLConn implements [Conn] with database/sql.
type SQLConn struct {
	Conn *sql.Conn
	Net  net.Conn
	DB   *sql.DB // closed with Conn; nil if Conn is borrowed
}

// Query implements [Conn].
func (c SQLConn) Query(ctx context.Context, row func(Scanner) error, query string, args ...any) error {
	rows, err := c.Conn.QueryContext(ctx, query, args...)
	if err != nil {
		return err
	}
	defer rows.Close() //nolint:errcheck // checked below unless there is an earlier error
	for rows.Next() {
		if err := row(rows); err != nil {
			return err
		}
	}
	return cmp.Or(rows.Err(), rows.Close())
}

// Exec implements [Conn].
func (c SQLConn) Exec(ctx context.Context, statement string, args ...any) (int64, error) {
	result, err := c.Conn.ExecContext(ctx, statement, args...)
	if err != nil {
		return 0, err
	}
	return result.RowsAffected()
}

// Ping implements [Conn].
func (c SQLConn) Ping(ctx context.Context) error { return c.Conn.PingContext(ctx) }

// Broken implements [Conn].
func (c SQLConn) Broken() bool {
	return c.Conn.Raw(func(conn any) error {
		if v, ok := conn.(sqldriver.Validator); ok && !v.IsValid() {
			return sqldriver.ErrBadConn
		}
		if r, ok := conn.(sqldriver.SessionResetter); ok && c.DB != nil {
			return r.ResetSession(context.Background()) // MySQL's driver checks whether the peer has closed the socket
		}
		return nil
	}) != nil
}

// TxStatus implements [Conn].
func (c SQLConn) TxStatus() (status TxStatus) {
	_ = c.Conn.Raw(func(conn any) error { // it fails only if the connection is closed
		status = txStatusOf(conn)
		return nil
	})
	return status
}

// Socket implements [Conn].
func (c SQLConn) Socket() net.Conn { return c.Net }

// Release implements [Conn].
func (c SQLConn) Release(discard bool) {
	if discard {
		_ = c.Conn.Raw(func(any) error { return sqldriver.ErrBadConn }) // makes database/sql close it
	}
	_ = c.Conn.Close()
	if c.DB != nil {
		_ = c.DB.Close()
	}
}
