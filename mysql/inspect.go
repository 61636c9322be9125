package mysql

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"iter"
	"strconv"

	"github.com/interlock-go/lock/driver"
)

var _ driver.Inspector = (*Store)(nil)

// Inspect implements [driver.Inspector]. The server knows only the holder's connection: the
// entry has its id, and the client's address if the user may see it.
func (s *Store) Inspect(ctx context.Context, name string) (holders []driver.Entry, err error) {
	err = s.withConn(ctx, func(c *conn) error {
		id, err := c.holderOf(ctx, lockName(name))
		if id == 0 {
			return err
		}
		e := driver.Entry{Name: name, ID: strconv.FormatInt(id, 10)}
		err = c.QueryRowContext(ctx, "SELECT HOST FROM information_schema.PROCESSLIST WHERE ID = "+e.ID).Scan(&e.Client)
		if err != nil && !errors.Is(err, sql.ErrNoRows) {
			return err
		}
		holders = []driver.Entry{e}
		return nil
	})
	return holders, err
}

// List implements [driver.Inspector]. It yields [driver.ErrUnsupported].
func (s *Store) List(context.Context, string) iter.Seq2[driver.Entry, error] {
	return func(yield func(driver.Entry, error) bool) {
		yield(driver.Entry{}, fmt.Errorf("%w: MySQL has only hashes of lock names: inspect a lock by its name", driver.ErrUnsupported))
	}
}

// Revoke implements [driver.Inspector]. It returns [driver.ErrUnsupported].
func (s *Store) Revoke(_ context.Context, e driver.Entry) error {
	return fmt.Errorf("%w: MySQL cannot take one lock from a connection: stop the holder's process, or end all locks of its connection with KILL %s", driver.ErrUnsupported, e.ID)
}
