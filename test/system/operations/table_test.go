//go:build linux

package operations

import (
	"context"
	"database/sql"
	"errors"
	"strings"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/stores/lease"
	"github.com/interlock-go/lock/test/internal/catalog"
)

// tableEditedLock is the lock whose row an administrator has in an open transaction.
const tableEditedLock = "edited"

// What is special to the SQL table. The files of Postgres and MySQL have the other actions.
func init() {
	table, sqlite, libPQ := onPage("sqltable"), named("sqlite-table"), named("postgres-table-pq")
	servers, ownDB := table.but(sqlite), named("postgres-table-pgx", "postgres-table-pq")
	lacks(sqlite, "The store has no server.", Switchover, Failover, CannotServe, NewMember, Resharding, NewPassword, TokenExpires)
	lacks(ownDB, "Your sql.DB makes the connections, so it must fetch the tokens.", TokenExpires)
	define(
		pgSwitchover("by-database", named("postgres-table", "postgres-table-pgx", "postgres-table-pq"), func(c *Cell, standby *testserver.Postgres) {
			pgExec(c, "ALTER DATABASE app SET default_transaction_read_only = on")
			pgPromote(c, standby)
			catalog.ExecSQL(c, "pgx", standby.URL(), "ALTER DATABASE app RESET default_transaction_read_only")
		}),
		Action{Operation: Failover, Variant: "synchronous", On: named("postgres-table*"), Takes: 90 * time.Second, Routed: true, Do: tablePromoteSynchronousStandby},
		Action{Operation: Failover, Variant: "synchronous", On: libPQ, Takes: 90 * time.Second, Routed: true, Do: tableThenReset(tablePromoteSynchronousStandby)},
		Action{Operation: NameMoves, On: libPQ, Takes: 40 * time.Second, Routed: true, Do: tableThenReset(moveNames)},
		Action{Operation: StoreFull, On: table, Takes: time.Minute, Do: tableFill},
		Action{Operation: OpenTransaction, On: servers, Takes: time.Minute, Timed: true, Do: tableDeleteWithoutCommit},
		Action{Operation: OpenTransaction, On: sqlite, Takes: 40 * time.Second, Do: tableLockSQLite},
		Action{Operation: Migration, On: table, Takes: 30 * time.Second, Do: tableMigrate},
	)
	const (
		twoPrimaries = "Each writable server grants locks until all Lockers have left the old one. Make that read-only first, or replicate synchronously."
		ownDialer    = "Your sql.DB makes the connections, and cannot make one without DNS. A URL uses the last addresses."
	)
	asynchronous := []string{""}
	except(
		Exception{On: servers, In: []Operation{Failover}, Variants: asynchronous, Outcome: TwoHolders, Maybe: true, For: followTimeout, Because: twoPrimaries},
		Exception{On: servers, In: []Operation{Failover}, Variants: asynchronous, Outcome: TokensFall, Maybe: true, For: followTimeout, Because: twoPrimaries},
		Exception{On: servers, In: []Operation{Failover}, Variants: asynchronous, Outcome: PeriodsRepeat, Maybe: true, Because: twoPrimaries},
		Exception{
			On: servers, In: []Operation{Failover}, Variants: []string{"synchronous"}, Outcome: LocksLost,
			Because: "The old primary confirms no write without its standby. Locks end unless Lockers reach the new one within the TTL.",
		},
		Exception{On: ownDB, In: []Operation{DNSOutage}, Outcome: LocksLost, Because: ownDialer},
		Exception{On: ownDB, In: []Operation{DNSOutage}, Outcome: NoNewLocks, Because: ownDialer},
		Exception{On: table, In: []Operation{StoreFull}, Outcome: NoNewLocks, Because: "A new name needs a new row."},
		Exception{
			On: servers, In: []Operation{OpenTransaction}, Outcome: LocksLost, Locks: []string{tableEditedLock},
			Because: "A lock cannot be renewed while the transaction has its row. All other locks are kept.",
		},
	)
}

// tableExec runs statements as the administrator.
func tableExec(c *Cell, statements ...string) *sql.DB {
	switch admin := c.Store.Admin.(type) {
	case *catalog.Postgres:
		return admin.Exec(c, admin.Primary, statements...)
	case *catalog.MySQL:
		return admin.Exec(c, admin.Primary, statements...)
	}
	return c.Store.Admin.(*catalog.SQLite).Exec(c, statements...)
}

// tablePromoteSynchronousStandby leaves the holder with the old primary until a Locker at the new
// one has taken its lock.
func tablePromoteSynchronousStandby(c *Cell) {
	standby, front := pgAddStandby(c)
	pgSetSystem(c, pgAdmin(c).Primary, "synchronous_standby_names = '*'")
	pgAwait(c, pgAdmin(c).Primary, "a synchronous standby", "SELECT count(*) = 1 FROM pg_stat_replication WHERE sync_state = 'sync'")
	h, err := c.Holder.Acquire(c.Bounded(), "extended")
	c.Must(err)
	pgPromote(c, standby)
	if err := h.Extend(c.Bounded(), time.Hour); !errors.Is(err, lock.ErrUnavailable) {
		c.problem("Extend at the old primary: %v", err)
	}
	next, err := c.Open(strings.Replace(c.Store.URL, c.Route(pgFront(c)), front, 1)).Acquire(c.Bounded(), h.Name())
	c.Must(err)
	if h.Err() == nil {
		c.observe(observation{outcome: TwoHolders, lock: h.Name(), detail: "it has a holder at each primary"})
	}
	c.Must(next.Release(c.Bounded()))
	c.release(h)
	c.Move(pgFront(c), front)
	time.Sleep(followTimeout)
}

// tableThenReset ends an action with a reset of the connections to the old address. lib/pq
// cannot give up a statement that gets no answer, so until then it keeps a goroutine and a socket.
func tableThenReset(do func(*Cell)) func(*Cell) {
	return func(c *Cell) {
		old := c.Proxy(pgFront(c))
		do(c)
		c.AwaitRenewals()
		old.Cut()
	}
}

// tableFill has triggers raise the server's error for a full disk: first for new rows, then for all writes.
func tableFill(c *Cell) {
	refuse, drop := " ON interlock_lease BEGIN SELECT RAISE(ABORT, 'database or disk is full'); END", ""
	switch c.Store.Admin.(type) {
	case *catalog.Postgres:
		tableExec(c, "CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE disk_full; END'")
		refuse, drop = " ON interlock_lease FOR EACH ROW EXECUTE FUNCTION refuse()", " ON interlock_lease"
	case *catalog.MySQL:
		refuse = " ON interlock_lease FOR EACH ROW SIGNAL SQLSTATE 'HY000' SET MYSQL_ERRNO = 1114, MESSAGE_TEXT = 'The table is full'"
	}
	tableExec(c, "CREATE TRIGGER no_inserts BEFORE INSERT"+refuse)
	c.CheckOpenLockers()
	tableExec(c, "CREATE TRIGGER no_updates BEFORE UPDATE"+refuse)
	time.Sleep(shortOutage)
	tableExec(c, "DROP TRIGGER no_updates"+drop, "DROP TRIGGER no_inserts"+drop)
}

// tableBegin runs a statement in a transaction that stays open.
func tableBegin(c *Cell, statement string) *sql.Tx {
	tx, err := tableExec(c).BeginTx(context.WithoutCancel(c.Context()), nil)
	c.Must(err)
	c.Cleanup(func() { _ = tx.Rollback() }) // if the action has failed
	_, err = tx.ExecContext(c.Bounded(), statement)
	c.Must(err)
	return tx
}

func tableDeleteWithoutCommit(c *Cell) {
	c.Hold(tableEditedLock)
	tx := tableBegin(c, "DELETE FROM interlock_lease WHERE name = '"+lease.Key("", tableEditedLock)+"'")
	c.BesideOrders([]string{tableEditedLock}, func() {
		c.AwaitRenewals()
		c.CheckNewLocks()
	})
	c.Must(tx.Rollback())
}

// tableLockSQLite has a long reader and a short writer. SQLite has one writer at a time.
func tableLockSQLite(c *Cell) {
	reader := tableBegin(c, "SELECT count(*) FROM interlock_lease")
	c.AwaitRenewals()
	c.CheckNewLocks()
	writer := tableBegin(c, "DELETE FROM interlock_lease")
	time.Sleep(shortOutage)
	c.Must(errors.Join(writer.Rollback(), reader.Rollback()))
}

// tableMigrate changes the application's tables and the lock table, which is away for some seconds.
func tableMigrate(c *Cell) {
	rebuild := "VACUUM"
	switch c.Store.Admin.(type) {
	case *catalog.Postgres:
		rebuild = "VACUUM FULL"
	case *catalog.MySQL:
		rebuild = "ALTER TABLE interlock_lease FORCE"
	}
	tableExec(c, "CREATE TABLE stock (n INT)", "ALTER TABLE stock ADD sku TEXT", "ALTER TABLE interlock_lease ADD note TEXT", rebuild,
		"ALTER TABLE interlock_lease RENAME TO interlock_lease_old")
	time.Sleep(shortOutage)
	tableExec(c, "ALTER TABLE interlock_lease_old RENAME TO interlock_lease")
}
