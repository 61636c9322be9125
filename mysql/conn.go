package mysql

import (
	"context"
	"crypto/rand"
	"database/sql"
	"fmt"
	"net"
	"time"

	client "github.com/go-sql-driver/mysql"

	"github.com/interlock-go/lock/driver"
)

const (
	// connectTimeout bounds the making of a connection. It leaves room for two nameservers
	// that do not answer, which cost 5 s each.
	connectTimeout = 15 * time.Second
	// slowDial is the dial time above which an idle session is kept open, because a
	// TryAcquire might not have the time to make another.
	slowDial = 2 * time.Second
	// maxIdle is how long an unused connection is kept. A firewall may drop it silently, and
	// the server's name may move.
	maxIdle = 10 * time.Second
)

// conn is a connection to a server whose locks are suitable, unless it is read-only.
type conn struct {
	*sql.Conn
	db       *sql.DB
	link     *link
	opened   driver.Instant
	slow     bool // see slowDial
	readOnly bool
}

// dial connects and checks the server. It calls progress after each step that the server
// has answered. It returns when ctx ends, even if a function in config does not.
func dial(ctx context.Context, config *client.Config, progress func()) (*conn, error) {
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	c, done := new(conn), make(chan error)
	go func() {
		select {
		case done <- c.open(ctx, config.Clone(), progress):
		case <-ctx.Done():
			c.close()
		}
	}()
	select {
	case err := <-done:
		if err != nil {
			c.close()
			return nil, failure(err)
		}
		return c, nil
	case <-ctx.Done():
		return nil, failure(fmt.Errorf("connecting to %s: %w", config.Addr, ctx.Err()))
	}
}

func (c *conn) open(ctx context.Context, config *client.Config, progress func()) (err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	silent := time.AfterFunc(connectTimeout, cancel)
	defer func() {
		if !silent.Stop() {
			err = fmt.Errorf("%s did not answer within %v: %w", config.Addr, patience, context.DeadlineExceeded)
		}
	}()
	step := func() {
		silent.Reset(patience)
		progress()
	}
	began, dialFunc := time.Now(), config.DialFunc
	if dialFunc == nil {
		dialFunc = new(net.Dialer).DialContext
	}
	config.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
		raw, err := dialFunc(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		c.link, c.opened, c.slow = newLink(raw), driver.Now(), time.Since(began) > slowDial
		step()
		return c.link, nil
	}
	connector, err := client.NewConnector(config)
	if err != nil {
		return err
	}
	c.db = sql.OpenDB(connector)
	if c.Conn, err = c.db.Conn(ctx); err != nil {
		return err
	}
	step()
	err = suitable(ctx, c.Conn, c.link.number())
	if c.readOnly = err == errReadOnly; err != nil && !c.readOnly { //nolint:errorlint // never wrapped
		return err
	}
	step()
	return nil
}

// newMark returns a name for the lock that shows whether a server has a connection.
func newMark() string { return "interlock-session/" + rand.Text() }

// checkLocks returns an error if the server frees a connection's lock when it takes
// another, as old ones do, or does not accept the timeout. It leaves the lock mark held.
func (c *conn) checkLocks(ctx context.Context, mark string, timeout time.Duration) error {
	if c.readOnly {
		return errReadOnly
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	seconds := int(timeout / time.Second)
	if _, err := c.ExecContext(ctx, fmt.Sprintf("SET SESSION autocommit=1, wait_timeout=%d, net_read_timeout=%[1]d", seconds)); err != nil {
		return failure(err)
	}
	var ok sql.NullBool
	err := c.QueryRowContext(ctx, fmt.Sprintf(
		"SELECT IF(GET_LOCK('%[1]s', 0), IF(GET_LOCK('%[1]s/2', 0), IS_USED_LOCK('%[1]s') = CONNECTION_ID() AND @@wait_timeout = %d, 0), 0)", mark, seconds)).Scan(&ok)
	if err == nil && !ok.Bool {
		return errUnlike
	}
	return failure(err)
}

// holderOf returns the id of the connection that has a named lock, or 0.
func (c *conn) holderOf(ctx context.Context, name string) (int64, error) {
	if c.readOnly {
		return 0, errReadOnly
	}
	var id sql.NullInt64
	err := c.QueryRowContext(ctx, "SELECT IS_USED_LOCK('"+name+"')").Scan(&id)
	return id.Int64, failure(err)
}

func (c *conn) close() {
	if c.Conn != nil {
		_ = c.Close()
	}
	if c.db != nil {
		_ = c.db.Close()
	}
}

// getConn returns the spare connection, or a new one. See dial for progress.
func (s *Store) getConn(ctx context.Context, progress func()) (*conn, error) {
	if c := s.spare.Swap(nil); c != nil {
		select {
		case <-c.link.over:
		default:
			if driver.Now().Sub(c.opened) < maxIdle {
				progress()
				return c, nil
			}
		}
		c.close()
	}
	return dial(ctx, s.config, progress)
}

// withConn calls use with a connection that carries no claim's lock, and then keeps it as
// the spare. So the connection that Open has made also serves the first call.
func (s *Store) withConn(ctx context.Context, use func(*conn) error) error {
	c, err := s.getConn(ctx, func() {})
	if err != nil {
		return err
	}
	if err = use(c); err != nil || !s.spare.CompareAndSwap(nil, c) {
		c.close()
		return failure(err)
	}
	kept, cancel := context.WithTimeout(s.life, c.opened.Add(maxIdle).Left(driver.Now()))
	context.AfterFunc(kept, func() {
		cancel()
		if s.spare.CompareAndSwap(c, nil) {
			c.close()
		}
	})
	return nil
}
