package leasetable

import (
	"context"
	"fmt"
	"strings"

	"github.com/interlock-go/lock/driver"
)

// A write counts only once it is committed, but a statement does not always commit by itself. Pgpool-II
// in raw mode begins a transaction before an UPDATE with arguments, and never ends it. MySQL does that
// without autocommit. And a connection of the application's pool may come with an open transaction.
//
// Each reply of the server says whether a transaction is open, so the usual case costs nothing:
//
//  1. A transaction that a borrowed connection comes with is rolled back. It may be half done.
//  2. A transaction that is open after a statement is committed, before the result is used.
//  3. After an error, a connection that is still in a transaction is closed.
//  4. If a server's driver hides the status, each write is followed by Dialect.commitIfOpen, unless the
//     statements check it themselves: see checkTransactions.

// TxStatus says whether a connection is in a transaction.
type TxStatus uint8

// The statuses, as of the server's last reply.
const (
	TxUnknown      TxStatus = iota // the driver does not tell
	TxIdle                         // the next statement commits by itself
	TxOpen                         // it may have failed
	TxNoAutocommit                 // the next statement begins one, and one that has failed may have
)

func (s TxStatus) needsCommit() bool { return s == TxOpen || s == TxNoAutocommit }

var errCommit = fmt.Errorf("%w: the connection was left in a transaction, whose commit is unconfirmed", driver.ErrUnavailable)

// rollBackInherited applies rule 1.
func (t *table) rollBackInherited(ctx context.Context, conn Conn) error {
	if t.pool.shared == nil || !t.isInTransaction(ctx, conn) {
		return nil
	}
	_, err := conn.Exec(ctx, "ROLLBACK")
	return err
}

// isInTransaction asks SQLite, which needs no round trip and refuses to nest transactions.
func (t *table) isInTransaction(ctx context.Context, conn Conn) bool {
	if t.dialect != SQLite {
		return conn.TxStatus() == TxOpen
	}
	_, err := conn.Exec(context.WithoutCancel(ctx), "BEGIN; COMMIT")
	return err != nil && strings.Contains(err.Error(), "within a transaction")
}

// commit applies rules 2 and 4, after a statement that has succeeded. Its error hides the driver's, which
// may say that nothing was written, unless that is a conflict.
func (t *table) commit(ctx context.Context, conn Conn, wrote bool) (err error) {
	switch status := conn.TxStatus(); {
	case status.needsCommit():
		if _, err = conn.Exec(ctx, "COMMIT"); t.dialect.classOf(err) == classConflict {
			return err
		}
	case status == TxUnknown && wrote && !t.checksTx && t.dialect != SQLite:
		_, err = conn.Exec(ctx, t.dialect.commitIfOpen)
	}
	if err != nil {
		return fmt.Errorf("%w: %v", errCommit, err)
	}
	return nil
}

// checkTransactions spares a driver such as bun's pgdriver the round trip of rule 4. In the simple
// protocol of Postgres, only a transaction's first statement begins when the transaction does. A
// connection on which that does not hold is then treated like one to a read-only server.
func (t *table) checkTransactions(ctx context.Context) error {
	const isFirst = "now() = statement_timestamp()"
	status, err := t.withConn(ctx, func(conn Conn) (TxStatus, error) { return conn.TxStatus(), nil })
	if err != nil || status != TxUnknown || !t.literals {
		return err
	}
	if t.checksTx, err = t.holds(ctx, isFirst); t.checksTx {
		t.readOnlyIf = "(" + t.readOnlyIf + " OR NOT " + isFirst + ")"
	}
	return err
}
