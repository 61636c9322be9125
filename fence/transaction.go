package fence

import (
	"context"
	"database/sql"
	"errors"
	"sync/atomic"

	"github.com/interlock-go/lock/fence/internal/fencing"
	"github.com/interlock-go/lock/internal/base/fencewrite"
)

// transaction is the transaction of a Write. It knows whether the user's function has ended it.
type transaction struct {
	*sql.Tx
	resource string          // for errors
	lasting  context.Context // outlives the caller's ctx, to await the reply to a COMMIT
	timedOut atomic.Bool     // it was still open when lasting ended
}

// begin begins a transaction that is rolled back when lasting ends.
func begin(lasting context.Context, conn *sql.Conn, resource string) (*transaction, error) {
	txCtx, abort := context.WithCancel(context.WithoutCancel(lasting))
	stop := context.AfterFunc(lasting, abort)
	tx, err := conn.BeginTx(txCtx, nil)
	if err != nil {
		return nil, err
	}
	stop()
	t := &transaction{Tx: tx, resource: resource, lasting: lasting}
	context.AfterFunc(lasting, func() {
		t.timedOut.Store(sqlConn{tx}.InProgress())
		abort()
	})
	return t, nil
}

// endedByWrite reports whether err, from Commit or Rollback, says that the function has called one of them.
func (t *transaction) endedByWrite(err error) bool {
	return errors.Is(err, sql.ErrTxDone) && !t.timedOut.Load()
}

// fail rolls back, and returns the error of a Write that has called its function and fails with err.
func (t *transaction) fail(table fencing.Table, err error) error {
	endedByStatement := table.EndedByStatement(t.lasting, sqlConn{t.Tx}, err)
	if t.endedByWrite(t.Rollback()) || endedByStatement {
		return fencewrite.EndedByWrite(t.resource, err)
	}
	return err
}

// commit returns the result of a Write whose function has succeeded.
func (t *transaction) commit() error {
	answer := make(chan error, 1)
	go func() { answer <- t.Commit() }() // with some drivers, Commit ignores its Context
	select {
	case err := <-answer:
		if t.endedByWrite(err) {
			return fencewrite.EndedByWrite(t.resource, err)
		}
		return fencing.Committed(t.resource, err)
	case <-t.lasting.Done():
		return fencewrite.Unconfirmed(t.resource, t.lasting.Err())
	}
}
