//go:build linux

package operations

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/test/internal/catalog"
)

// The actions for all set-ups on Postgres, and the declarations for advisory locks.
func init() {
	family, advisory := named("postgres*"), onPage("postgres")
	lacks(family, "Postgres has no shards.", Resharding)
	define(
		pgSwitchover("", family.but(advisory), pgMakeReadOnlyAndPromote),
		pgSwitchover("", advisory, pgStopAndPromote),
		pgSwitchover("read-only", advisory, pgMakeReadOnlyAndPromote),
		pgSwitchover("by-database", advisory, func(c *Cell, standby *testserver.Postgres) {
			pgPromote(c, standby) // first, or it would get the setting too
			pgExec(c, "ALTER DATABASE app SET default_transaction_read_only = on")
		}),
		Action{Operation: Failover, On: family, Takes: time.Minute, Routed: true, Do: pgFailOver},
		Action{Operation: Failover, Variant: "crash", On: advisory, Takes: time.Minute, Routed: true, Do: pgCrashWithLostWAL},
		Action{Operation: CannotServe, On: family, Takes: 30 * time.Second, Do: pgReadOnlyForAWhile},
		Action{Operation: NewMember, On: family, Takes: 40 * time.Second, Do: pgReplaceStandby},
		Action{Operation: NoConnections, Variant: "limit", On: family, Takes: longOutage, Do: pgLimitConnections},
		Action{Operation: NewPassword, On: family, Takes: longOutage, Do: pgRotatePassword},
		pgTokenExpires(family.but(named("postgres-table-pgx", "postgres-table-pq"))),
		Action{Operation: StoreFull, On: advisory, Takes: 40 * time.Second, Do: pgFillLockTable},
		Action{Operation: OpenTransaction, On: advisory, Takes: 20 * time.Second, Do: pgLeaveTransactionOpen},
		Action{Operation: Migration, On: advisory, Takes: 20 * time.Second, Do: pgMigrate},
	)
	const endsWithConnection = "An advisory lock ends with its connection, and no other server has it."
	const loginRetry = "After the server has refused a login, PgBouncer tries no other for server_login_retry, which is 15 s by default."
	const learnsLate = "The lock is free before its holder learns of the loss, which may take until its next ping. Use fencing tokens."
	const twoPrimaries = "An old primary that keeps running cannot know of the new one, and grants locks until Lockers have left it. " +
		"Its tokens are the lower ones, so a fence refuses its holders. Stop it before you promote another."
	oldKeepsRunning := []string{""}
	except(
		Exception{On: advisory, In: []Operation{Restart, Switchover, Failover, DNSOutage, NameMoves}, Outcome: LocksLost, Because: endsWithConnection},
		Exception{On: advisory, In: []Operation{Restart, Switchover, DNSOutage}, Outcome: TwoHolders, Maybe: true, For: 2 * time.Second, Because: learnsLate},
		Exception{On: advisory, In: []Operation{Failover}, Variants: []string{"crash"}, Outcome: TwoHolders, Maybe: true, For: 2 * time.Second, Because: learnsLate},
		Exception{On: advisory, In: []Operation{Failover}, Variants: oldKeepsRunning, Outcome: TwoHolders, Maybe: true, For: followTimeout, Because: twoPrimaries},
		Exception{On: advisory, In: []Operation{Failover}, Variants: oldKeepsRunning, Outcome: TokensFall, Maybe: true, For: followTimeout, Because: twoPrimaries},
		Exception{
			On: advisory, In: []Operation{NameMoves}, Outcome: OldAddress,
			Because: "If the new address leads to the same server, a session stays where it is, since its locks would end with it.",
		},
		Exception{
			On: named("postgres-pgbouncer"), In: []Operation{NoConnections}, Variants: []string{"limit"}, Outcome: LateLocks, Maybe: true, For: 15 * time.Second,
			Because: loginRetry,
		},
		Exception{ // a login needs room in the lock table too
			On: named("postgres-pgbouncer"), In: []Operation{StoreFull}, Outcome: LateLocks, Maybe: true, For: 15 * time.Second, Because: loginRetry,
		},
		Exception{
			On: advisory, In: []Operation{NewPassword}, Outcome: Refused,
			Because: "A password in the URL cannot change. Held locks are kept. Use a passfile or BeforeConnect, which are read for each connection.",
		},
		Exception{
			On: advisory, In: []Operation{StoreFull}, Outcome: NoNewLocks,
			Because: "Each lock needs an entry in the server's lock table. Raise max_locks_per_transaction.",
		},
	)
}

// pgNewPassword contains the old one, so the check for printed secrets finds both.
const pgNewPassword = catalog.Password + "2"

func pgAdmin(c *Cell) *catalog.Postgres { return c.Store.Admin.(*catalog.Postgres) }

// pgExec runs statements on the first primary.
func pgExec(c *Cell, statements ...string) { pgAdmin(c).Exec(c, pgAdmin(c).Primary, statements...) }

func pgSetSystem(c *Cell, server *testserver.Postgres, setting string) {
	c.Note("%s gets %s", server.Addr(), setting)
	pgAdmin(c).Exec(c, server, "ALTER SYSTEM SET "+setting, "SELECT pg_reload_conf()")
}

func pgEditURLs(c *Cell, edit func(url string) string) {
	c.Store.URL, c.Store.FencedURL = edit(c.Store.URL), edit(c.Store.FencedURL)
}

// pgFront returns the address at which clients reach the first primary.
func pgFront(c *Cell) string { return c.Store.Servers[len(c.Store.Servers)-1].Addr() }

// pgAddStandby returns a new standby, and the address for its clients: its own, or its pooler's.
func pgAddStandby(c *Cell) (standby *testserver.Postgres, front string) {
	admin := pgAdmin(c)
	standby = admin.AddStandby(c, admin.Primary)
	if admin.Pooler == nil {
		return standby, standby.Addr()
	}
	return standby, admin.AddPooler(c, standby).Addr()
}

// pgAwait waits until a query on a server returns true.
func pgAwait(c *Cell, server *testserver.Postgres, what, query string) {
	db := pgAdmin(c).Exec(c, server)
	c.Await(what, func() (ok bool) {
		c.Must(db.QueryRowContext(c.Bounded(), query).Scan(&ok))
		return ok
	})
}

// pgPromote lets the standby catch up, and promotes it.
func pgPromote(c *Cell, standby *testserver.Postgres) {
	pgAwait(c, pgAdmin(c).Primary, "the standby to catch up", "SELECT coalesce(bool_and(flush_lsn >= pg_current_wal_flush_lsn()), false) FROM pg_stat_replication")
	c.Note("%s is promoted", standby.Addr())
	c.Must(standby.Promote(c.Bounded()))
}

// pgSwitchover returns an action whose URLs name the primary and a standby.
func pgSwitchover(variant string, on Selector, switchOver func(c *Cell, standby *testserver.Postgres)) Action {
	var standby *testserver.Postgres // each cell is a process
	return Action{
		Operation: Switchover, Variant: variant, On: on, Takes: 30 * time.Second,
		Prepare: func(c *Cell) {
			var front string
			standby, front = pgAddStandby(c)
			primary := c.Store.Route(pgFront(c))
			replaceInURLs(c, primary, primary+","+c.Store.Route(front))
			needsParameter := c.Store.OwnClient() // the table's own connections prefer a writable server
			if c.Store.Page == "postgres" {
				needsParameter = variant != "" // advisory locks also work on a read-only primary
			}
			if needsParameter {
				addToURLs(c, "target_session_attrs=read-write")
			}
		},
		Do: func(c *Cell) {
			switchOver(c, standby)
			c.AwaitRenewals()
		},
	}
}

func pgMakeReadOnlyAndPromote(c *Cell, standby *testserver.Postgres) {
	pgSetSystem(c, pgAdmin(c).Primary, "default_transaction_read_only = on")
	pgPromote(c, standby)
}

// pgStopAndPromote also stops the old primary's pooler, which is on the same host.
func pgStopAndPromote(c *Cell, standby *testserver.Postgres) {
	admin := pgAdmin(c)
	c.Must(admin.Primary.Stop())
	if admin.Pooler != nil {
		c.Must(admin.Pooler.Kill())
	}
	c.Must(standby.Promote(c.Bounded()))
}

// pgAdvanceWAL has the first primary begin a new WAL segment, which is further than a cell's tokens get.
func pgAdvanceWAL(c *Cell) {
	pgExec(c, "SELECT pg_logical_emit_message(true, 'test', ''), pg_switch_wal()")
}

// pgCrashWithLostWAL replaces a dead primary with a standby that lacks the WAL of its last tokens.
func pgCrashWithLostWAL(c *Cell) {
	standby, front := pgAddStandby(c)
	c.Must(standby.Kill())
	pgAdvanceWAL(c)
	c.AwaitRenewals()
	c.Must(pgAdmin(c).Primary.Kill())
	c.Must(standby.Restart())
	c.Must(standby.Promote(c.Bounded()))
	c.Move(pgFront(c), front)
	time.Sleep(followTimeout)
}

// pgFailOver moves the host name to a promoted standby. The old primary accepts writes as before.
func pgFailOver(c *Cell) {
	standby, front := pgAddStandby(c)
	pgPromote(c, standby)
	pgAdvanceWAL(c)
	c.Move(pgFront(c), front)
	time.Sleep(followTimeout)
	c.AwaitRenewals()
}

func pgReadOnlyForAWhile(c *Cell) {
	admin := pgAdmin(c)
	pgSetSystem(c, admin.Primary, "default_transaction_read_only = on")
	time.Sleep(shortOutage)
	pgSetSystem(c, admin.Primary, "default_transaction_read_only = off")
}

// pgReplaceStandby adds a synchronous standby, and then puts another in its place.
func pgReplaceStandby(c *Cell) {
	admin := pgAdmin(c)
	first := admin.AddStandby(c, admin.Primary)
	pgSetSystem(c, admin.Primary, "synchronous_standby_names = '*'")
	c.AwaitRenewals()
	c.CheckNewLocks()
	admin.AddStandby(c, admin.Primary)
	pgAwait(c, admin.Primary, "two standbys", "SELECT count(*) = 2 FROM pg_stat_replication WHERE state = 'streaming'")
	c.Must(first.Stop())
	c.AwaitRenewals()
}

func pgLimitConnections(c *Cell) {
	pgExec(c, "ALTER ROLE "+catalog.User+" CONNECTION LIMIT 0")
	time.Sleep(longOutage)
	pgExec(c, "ALTER ROLE "+catalog.User+" CONNECTION LIMIT -1")
}

// pgSetPassword gives the user pgNewPassword, at the pooler too.
func pgSetPassword(c *Cell) {
	pgExec(c, "ALTER ROLE "+catalog.User+" PASSWORD '"+pgNewPassword+"'")
	if admin := pgAdmin(c); admin.Pooler != nil {
		admin.EditPooler(c, "users.txt", func(string) string {
			return fmt.Sprintf("%q %q\n%q %q\n", "postgres", catalog.Password, catalog.User, pgNewPassword)
		})
	}
}

func pgRotatePassword(c *Cell) {
	pgSetPassword(c)
	pgEditURLs(c, func(url string) string { return strings.Replace(url, catalog.Password, pgNewPassword, 1) })
	time.Sleep(longOutage)
	c.CheckKept()
}

// pgTokenExpires treats the password as a token: a file gets the next one as the last becomes invalid.
func pgTokenExpires(on Selector) Action {
	var file string
	write := func(c *Cell, password string) {
		c.Must(os.WriteFile(file+".new", []byte("*:*:*:"+catalog.User+":"+password+"\n"), 0o600))
		c.Must(os.Rename(file+".new", file))
	}
	return Action{
		Operation: TokenExpires, On: on, Takes: longOutage,
		Prepare: func(c *Cell) {
			file = filepath.Join(c.TempDir(), "passfile")
			write(c, catalog.Password)
			pgEditURLs(c, func(url string) string {
				return catalog.WithQuery(strings.Replace(url, ":"+catalog.Password+"@", "@", 1), "passfile="+file)
			})
		},
		Do: func(c *Cell) {
			time.Sleep(shortOutage) // the Lockers have opened their connections: a login between the next two steps would fail
			pgSetPassword(c)
			write(c, pgNewPassword)
			time.Sleep(longOutage - shortOutage)
		},
	}
}

// pgFillLockTable has another program take advisory locks until the server has no entry left.
func pgFillLockTable(c *Cell) {
	conn, err := pgAdmin(c).Exec(c, pgAdmin(c).Primary).Conn(c.Bounded())
	c.Must(err)
	defer conn.Close()
	_, err = conn.ExecContext(c.Bounded(), "SELECT count(pg_advisory_lock(1, n)) FROM generate_series(1, 1000000) n")
	if err == nil || !strings.Contains(err.Error(), "out of shared memory") {
		c.problem("filling the lock table: %v", err)
	}
	c.AwaitRenewals()
	c.CheckNewLocks()
	_, err = conn.ExecContext(c.Bounded(), "SELECT pg_advisory_unlock_all()")
	c.Must(err)
}

func pgLeaveTransactionOpen(c *Cell) {
	tx, err := pgAdmin(c).Exec(c, pgAdmin(c).Primary, "CREATE TABLE orders (id int)").BeginTx(c.Context(), nil)
	c.Must(err)
	_, err = tx.ExecContext(c.Bounded(), "INSERT INTO orders VALUES (1); LOCK TABLE orders; ALTER ROLE "+catalog.User+" SET work_mem = '8MB'")
	c.Must(err)
	c.AwaitRenewals()
	c.CheckNewLocks()
	c.Must(tx.Rollback())
}

// pgMigrate includes an index that waits for every older snapshot, such as a waiter's.
func pgMigrate(c *Cell) {
	pgExec(c, "CREATE TABLE orders (id int)", "CREATE INDEX CONCURRENTLY ON orders (id)", "DROP SCHEMA public CASCADE", "CREATE SCHEMA public", "VACUUM FULL")
	c.AwaitRenewals()
}
