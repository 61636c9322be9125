//go:build linux

package operations

import (
	"strings"
	"time"

	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/test/internal/catalog"
)

// The actions on MariaDB and MySQL servers, for named locks and for the table.
func init() {
	servers := named("mysql", "mariadb-table", "mysql-table")
	define(
		Action{Operation: Switchover, On: servers, Takes: time.Minute, Routed: true, Do: switchOverMySQL},
		Action{Operation: Switchover, Variant: "root", On: servers, Takes: time.Minute, Routed: true, Prepare: logInAsMySQLRoot, Do: switchOverMySQL},
		Action{Operation: Failover, On: servers, Takes: time.Minute, Routed: true, Do: failOverMySQL},
		Action{Operation: CannotServe, On: servers, Takes: 40 * time.Second, Do: makeMySQLReadOnly},
		Action{Operation: NewMember, On: servers, Takes: 40 * time.Second, Do: addMySQLReplica},
		Action{Operation: NoConnections, Variant: "limit", On: servers, Takes: longOutage, Do: limitMySQLConnections},
		Action{Operation: NewPassword, On: servers, Takes: longOutage, Do: rotateMySQLPassword},
	)
	lacks(servers, "MySQL has no shards.", Resharding)
	lacks(servers, "A MySQL URL has a password, and no login token.", TokenExpires)
}

// What is special to named locks.
func init() {
	locks := named("mysql")
	define(
		Action{Operation: OpenTransaction, On: locks, Takes: 30 * time.Second, Do: lockMySQLTables},
		Action{Operation: Migration, On: locks, Takes: 30 * time.Second, Do: replaceMySQLDatabase},
	)
	lacks(locks, "Named locks write nothing to disk.", StoreFull)
	except(
		Exception{
			On: locks, In: []Operation{Restart, Switchover, Failover, DNSOutage, NameMoves}, Outcome: LocksLost,
			Because: "A named lock ends with its connection, and cannot move to another. The table keeps its locks.",
		},
		Exception{
			On: locks, In: []Operation{DNSOutage}, Outcome: TwoHolders, Maybe: true, For: 2 * time.Second,
			Because: "The server frees a named lock when its connection breaks, which the holder may learn a moment later.",
		},
		Exception{
			On: locks, In: []Operation{NameMoves}, Outcome: OldAddress,
			Because: "Held locks stay on their connection. Keep the old address working until they are released.",
		},
		Exception{
			On: locks, In: []Operation{CannotServe}, Outcome: LocksLost,
			Because: "A read-only server may be about to be replaced, so Lockers drop the locks that they have there.",
		},
		Exception{
			On: locks, In: []Operation{Failover}, Outcome: TwoHolders, Maybe: true, For: followTimeout,
			Because: "Each writable server has its own named locks, and Lockers move one by one. Stop the old primary or make it read-only first.",
		},
		Exception{
			On: locks, In: []Operation{NewPassword}, Outcome: Refused,
			Because: "A Locker that needs a new connection cannot log in with the old password. Keep that valid until all programs have the new one.",
		},
	)
}

func mysqlAdmin(c *Cell) *catalog.MySQL { return c.Store.Admin.(*catalog.MySQL) }

// replaceInMySQLURLs changes the URLs of Lockers and commands that start later.
func replaceInMySQLURLs(c *Cell, old, replacement string) {
	c.Store.URL, c.Store.FencedURL = strings.Replace(c.Store.URL, old, replacement, 1), strings.Replace(c.Store.FencedURL, old, replacement, 1)
}

// logInAsMySQLRoot selects a user whom read_only does not stop.
func logInAsMySQLRoot(c *Cell) { replaceInMySQLURLs(c, catalog.User+":"+catalog.Password+"@", "root@") }

// promoteMySQL makes a replica the primary, and moves the host name to it.
func promoteMySQL(c *Cell, replica *testserver.MariaDB) {
	m := mysqlAdmin(c)
	m.AwaitReplica(c, m.Primary, replica)
	m.Exec(c, replica, "STOP REPLICA", "RESET REPLICA ALL", "SET GLOBAL read_only = OFF")
	c.Move(m.Primary.Addrs()[0], replica.Addrs()[0])
	c.Note("the replica is the primary")
}

func switchOverMySQL(c *Cell) {
	m := mysqlAdmin(c)
	replica := m.AddReplica(c, m.Primary)
	m.Exec(c, m.Primary, "SET GLOBAL read_only = ON")
	time.Sleep(2 * time.Second) // as the page of named locks says
	promoteMySQL(c, replica)
}

func failOverMySQL(c *Cell) {
	m := mysqlAdmin(c)
	promoteMySQL(c, m.AddReplica(c, m.Primary))
	time.Sleep(followTimeout)
}

func makeMySQLReadOnly(c *Cell) {
	m := mysqlAdmin(c)
	m.Exec(c, m.Primary, "SET GLOBAL read_only = ON")
	time.Sleep(shortOutage)
	m.Exec(c, m.Primary, "SET GLOBAL read_only = OFF")
}

func addMySQLReplica(c *Cell) {
	m := mysqlAdmin(c)
	m.AddReplica(c, m.Primary)
}

func limitMySQLConnections(c *Cell) {
	m := mysqlAdmin(c)
	m.Exec(c, m.Primary, "ALTER USER "+catalog.User+" WITH MAX_USER_CONNECTIONS 1")
	time.Sleep(longOutage)
	m.Exec(c, m.Primary, "ALTER USER "+catalog.User+" WITH MAX_USER_CONNECTIONS 0")
}

func rotateMySQLPassword(c *Cell) {
	const next = catalog.Password + "-2"
	m := mysqlAdmin(c)
	m.Exec(c, m.Primary, "ALTER USER "+catalog.User+" IDENTIFIED BY '"+next+"'")
	replaceInMySQLURLs(c, catalog.Password, next)
	time.Sleep(longOutage)
}

// lockMySQLTables does what a backup does.
func lockMySQLTables(c *Cell) {
	m := mysqlAdmin(c)
	tx, err := m.Exec(c, m.Primary).BeginTx(c.Bounded(), nil)
	c.Must(err)
	_, err = tx.ExecContext(c.Bounded(), "FLUSH TABLES WITH READ LOCK")
	c.Must(err)
	c.AwaitRenewals()
	c.CheckNewLocks()
	c.Must(tx.Rollback()) // it closes the connection too
}

func replaceMySQLDatabase(c *Cell) {
	m := mysqlAdmin(c)
	m.Exec(c, m.Primary, "CREATE TABLE stock (n INT)", "ALTER TABLE stock ADD sku TEXT", "CREATE OR REPLACE DATABASE test")
}
