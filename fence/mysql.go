package fence

import (
	"context"
	"database/sql"
	"errors"
	"fmt"

	"github.com/interlock-go/lock/fence/internal/fencing"
	"github.com/interlock-go/lock/internal/storekit/errclass"
)

// On MySQL a successor has no right to see who blocks it, so a stopped holder's transactions must
// end by themselves. Three timeouts limit how long the server waits for the client. A fourth limits
// the wait for a row, which the queued transactions would otherwise get one after the other.

// These save and restore the timeouts in one round trip less. Write does without them, because a
// proxy may stop sharing a connection that has user variables.
const (
	mysqlSaveAndLimit = `SET @interlock_idle = @@SESSION.wait_timeout, @interlock_read = @@SESSION.net_read_timeout,
		@interlock_write = @@SESSION.net_write_timeout, @interlock_row = @@SESSION.innodb_lock_wait_timeout,
		SESSION wait_timeout = CAST(LEAST(@@SESSION.wait_timeout, %[1]d) AS UNSIGNED),
		SESSION net_read_timeout = CAST(LEAST(@@SESSION.net_read_timeout, %[1]d) AS UNSIGNED),
		SESSION net_write_timeout = CAST(LEAST(@@SESSION.net_write_timeout, %[1]d) AS UNSIGNED),
		SESSION innodb_lock_wait_timeout = CAST(LEAST(@@SESSION.innodb_lock_wait_timeout, %[1]d) AS UNSIGNED)`
	mysqlRestore = `SET SESSION wait_timeout = @interlock_idle, net_read_timeout = @interlock_read, net_write_timeout = @interlock_write,
		innodb_lock_wait_timeout = @interlock_row`
)

// rowSeconds is the limit on a wait for a row. Exclusive transactions queue only for the token's
// row, and give up before the one that has it is ended.
func rowSeconds(mode fencing.Mode, idleSeconds int64) int64 {
	if mode.Shares() {
		return idleSeconds
	}
	return max(1, idleSeconds/2)
}

// limitMySQL lowers the connection's timeouts.
func limitMySQL(ctx context.Context, conn sqlConn, mode fencing.Mode, seconds int64) (undo, error) {
	if mode.Shares() {
		return undo{reset: mysqlRestore}, conn.Exec(ctx, fmt.Sprintf(mysqlSaveAndLimit, seconds))
	}
	const (
		get = "SELECT CONCAT_WS(' ', @@SESSION.wait_timeout, @@SESSION.net_read_timeout, @@SESSION.net_write_timeout, @@SESSION.innodb_lock_wait_timeout)"
		set = "SET SESSION wait_timeout = %d, net_read_timeout = %d, net_write_timeout = %d, innodb_lock_wait_timeout = %d"
	)
	var text string
	if err := conn.Scan(ctx, &text, get); err != nil {
		return undo{}, err
	}
	var idle, read, write, row int64
	if _, err := fmt.Sscan(text, &idle, &read, &write, &row); err != nil {
		return undo{}, err
	}
	rowLimit := min(row, rowSeconds(mode, seconds))
	if max(idle, read, write) <= seconds && row == rowLimit {
		return undo{}, nil
	}
	u := undo{reset: fmt.Sprintf(set, idle, read, write, row)}
	if mode == fencing.Exclusive && row > rowLimit {
		u.afterCheck = fmt.Sprintf("SET SESSION innodb_lock_wait_timeout = %d", row)
	}
	return u, conn.Exec(ctx, fmt.Sprintf(set, min(idle, seconds), min(read, seconds), min(write, seconds), rowLimit))
}

// keepWaiting begins a transaction again if limitMySQL has cut short its wait for the token's row.
// It gives up after the user's own timeout and one idle timeout.
func keepWaiting(ctx context.Context, db *sql.DB, idleSeconds int64, transact fencing.Transact[*sql.Tx]) fencing.Transact[*sql.Tx] {
	const lockWaitTimeout = 1205
	return func(mode fencing.Mode, write func(*sql.Tx) error) error {
		var own, waited int64
		for {
			called, err := transact.Attempt(mode, write)
			if called || errclass.MySQLNumber(err) != lockWaitTimeout {
				return err
			}
			if own == 0 {
				if failed := (sqlConn{db}).Scan(ctx, &own, "SELECT @@SESSION.innodb_lock_wait_timeout"); failed != nil {
					return errors.Join(err, failed)
				}
			}
			limit := rowSeconds(mode, idleSeconds)
			waited += limit
			if own <= limit || waited >= own+idleSeconds {
				return err
			}
		}
	}
}
