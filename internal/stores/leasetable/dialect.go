package leasetable

import (
	"time"

	"github.com/interlock-go/lock/internal/storekit/webroles"
)

// Dialect has what differs between databases.
type Dialect struct {
	backend    string
	quote      string // around an identifier
	numbered   bool   // parameters are $1, $2, …
	now        string // the server's clock, in Unix microseconds
	resolution time.Duration
	columns    string // of CREATE TABLE
	ifAbsent   string // ends an INSERT
	grant      string // with the table and the user; "" if the database has no users

	// commitIfOpen commits an open transaction. Without one it causes no warning in the server's log.
	commitIfOpen string
	// server selects the default schema, the user, why the server is unusable, why commits are not
	// durable, and whether the server has the roles of package webroles.
	server string
	// readOnly is true on a server that must not grant or renew locks.
	readOnly string
	// neighbors counts, for a schema and a table, the other tables in that schema.
	neighbors string
	// durability selects, for a schema and a table, why the table does not survive a crash.
	durability string

	calls, maxCalls int // at a time, to a near server and to a distant one
}

// falseCondition names a catalog on Postgres, which keeps Pgpool-II from sending
// the statement to a standby that lags. PostgresReadOnlyByCatalog has the same effect.
func (d *Dialect) falseCondition() string {
	if d == Postgres {
		return "EXISTS (SELECT FROM pg_catalog.pg_class WHERE false)"
	}
	return never
}

// Postgres is the dialect of PostgreSQL 12 and later.
var Postgres = &Dialect{
	backend: "postgres+table", quote: `"`, numbered: true,
	now: "(extract(epoch FROM clock_timestamp()) * 1000000)::bigint", resolution: 2 * time.Microsecond,
	columns:  `name text COLLATE "C" PRIMARY KEY, version bigint NOT NULL, keep_until bigint NOT NULL, record text NOT NULL, UNIQUE (keep_until, name)`,
	ifAbsent: "ON CONFLICT DO NOTHING",
	grant:    `GRANT SELECT, INSERT, UPDATE, DELETE ON %s TO %s`,

	commitIfOpen: "BEGIN; COMMIT",
	// Neon runs without fsync: its synchronous standby, walproposer, confirms what is on disk.
	server: `SELECT 'public', quote_ident(current_user), '',
		CASE WHEN current_setting('fsync') = 'on' OR current_setting('synchronous_standby_names') = 'walproposer' THEN ''
		ELSE 'fsync is off' END, ` + webroles.Exist,
	readOnly:  PostgresReadOnly,
	neighbors: `SELECT count(*) FROM pg_catalog.pg_tables WHERE schemaname = ? AND tablename <> ?`,
	durability: `SELECT 'the table is unlogged' FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
		WHERE n.nspname = ? AND c.relname = ? AND c.relpersistence <> 'p'`,
	calls: 2, maxCalls: 4,
}

// PostgresReadOnly is true in a session that cannot write.
const PostgresReadOnly = "(pg_is_in_recovery() OR current_setting('transaction_read_only') = 'on')"

// PostgresReadOnlyByCatalog is true if ALTER DATABASE or ALTER ROLE has made new sessions read-only.
// That leaves open sessions writable, also those that a pooler hands to a new client.
const PostgresReadOnlyByCatalog = `COALESCE((SELECT setconfig::text ~* 'default_transaction_read_only=(on|t|y|1)'
	FROM pg_catalog.pg_db_role_setting WHERE setconfig::text LIKE '%default_transaction_read_only=%'
	AND setdatabase IN (0, (SELECT oid FROM pg_catalog.pg_database WHERE datname = current_database()))
	AND (setrole = 0 OR pg_get_userbyid(setrole) = session_user) ORDER BY setrole DESC, setdatabase DESC LIMIT 1), false)`

// MySQLReadOnly is true on a read-only server, which by itself does not stop an administrator.
const MySQLReadOnly = "(CONCAT(@@read_only) NOT IN ('0', 'OFF'))"

// MySQL is the dialect of MySQL 5.7, MariaDB 10.2 and later.
var MySQL = &Dialect{
	backend: "mysql+table", quote: "`",
	now: "TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6))", resolution: time.Microsecond,
	columns:  "name VARBINARY(2000) PRIMARY KEY, version BIGINT NOT NULL, keep_until BIGINT NOT NULL, record MEDIUMBLOB NOT NULL, KEY (keep_until)",
	ifAbsent: "ON DUPLICATE KEY UPDATE version = version",
	grant:    "GRANT SELECT, INSERT, UPDATE, DELETE ON %s TO %s",

	commitIfOpen: "COMMIT",
	server: `SELECT COALESCE(DATABASE(), ''), CONCAT(QUOTE(SUBSTRING_INDEX(CURRENT_USER(), '@', 1)), '@', QUOTE(SUBSTRING_INDEX(CURRENT_USER(), '@', -1))),
		IF(@@autocommit, '', 'autocommit is off: add autocommit=1 to the DSN'),
		CASE WHEN @@innodb_flush_log_at_trx_commit NOT IN (1, 3) THEN 'innodb_flush_log_at_trx_commit is not 1'
		WHEN @@log_bin AND @@sync_binlog <> 1 THEN 'the binary log is on, and sync_binlog is not 1' ELSE '' END, 0`,
	readOnly:  MySQLReadOnly,
	neighbors: `SELECT count(*) FROM information_schema.tables WHERE table_schema = ? AND table_name <> ?`,
	durability: `SELECT CONCAT('the table has the engine ', engine, ', not InnoDB') FROM information_schema.tables
		WHERE table_schema = ? AND table_name = ? AND engine <> 'InnoDB'`,
	calls: 2, maxCalls: 8,
}

// SQLite is the dialect of SQLite 3.24 and later.
var SQLite = &Dialect{
	backend: "sqlite+table", quote: `"`,
	now: "CAST(round((julianday('now') - 2440587.5) * 86400000) AS INTEGER) * 1000", resolution: time.Millisecond,
	columns:  "name TEXT NOT NULL PRIMARY KEY, version INTEGER NOT NULL, keep_until INTEGER NOT NULL, record TEXT NOT NULL, UNIQUE (keep_until, name)",
	ifAbsent: "ON CONFLICT DO NOTHING",
	server: `SELECT 'main', '', CASE file WHEN '' THEN 'each connection has its own in-memory database: use a file, or package memory' ELSE '' END,
		CASE WHEN synchronous >= 2 THEN '' ELSE 'PRAGMA synchronous is below FULL' END, 0
		FROM pragma_database_list, pragma_synchronous WHERE name = 'main'`,
	readOnly:  "(SELECT query_only FROM pragma_query_only)",
	neighbors: `SELECT count(*) FROM sqlite_master WHERE ? = 'main' AND type = 'table' AND name <> ?`,
	calls:     1, maxCalls: 1,
}
