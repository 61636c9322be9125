// Package doctor has the checks of "interlock doctor" for Postgres. No lock depends on them.
package doctor

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/storekit/checkup"
	"github.com/interlock-go/lock/internal/storekit/errclass"
	"github.com/interlock-go/lock/internal/storekit/webroles"
	"github.com/interlock-go/lock/postgres/internal/pgconnect"
	"github.com/interlock-go/lock/postgres/internal/pgerr"
	"github.com/interlock-go/lock/postgres/internal/pgserver"
)

// checkTerminate makes the server check the privileges for a termination, without one.
const checkTerminate = "SELECT pg_terminate_backend(pid) FROM pg_locks WHERE pid < 0 LIMIT 0"

// Check examines the servers of a connector. noTokens is why the store has no fencing tokens, or nil.
// trySession opens and closes a session as the store does.
func Check(ctx context.Context, connector *pgconnect.Connector, noTokens error, trySession func(context.Context) error) ([]checkup.Finding, error) {
	var all findingList
	var proxy pgserver.Pgpool
	err := connector.WithConn(ctx, func(c *pgconn.PgConn) error {
		trip, err := checkup.Trip(func() error { _, err := pgconnect.Query(ctx, c, "SELECT 1"); return err })
		if err != nil {
			return err
		}
		all = append(all, checkup.Slow(trip, lock.DefaultTTL)...)
		var status serverStatus
		if err := status.read(ctx, c, &all); err != nil {
			return err
		}
		if _, err := pgconnect.Query(ctx, c, checkTerminate); errclass.UnusableInPostgres(err) {
			all.add(false, "cannot terminate sessions: "+err.Error(), "Break fails, and the locks of a broken connection may stay for one TTL", "GRANT the user EXECUTE on pg_terminate_backend and SELECT on pg_locks")
		}
		if noTokens != nil {
			all.add(false, "fencing tokens are unavailable: "+noTokens.Error(), "only locks without a token work", "GRANT EXECUTE on a revoked function; on Aurora set rds.logical_replication, or use a transaction lock")
		}
		status.check(&all)
		revokes, err := pgconnect.Query(ctx, c, webroles.OpenTables)
		if pgerr.HasCode(err, pgerr.InsufficientPrivilege) {
			all = append(all, checkup.Unchecked("could not read who may use the fence's table", err.Error(), grantIt))
		} else if err != nil {
			return err
		}
		for _, row := range revokes {
			all = append(all, webroles.Finding(row[0]))
		}
		proxy, err = pgserver.DetectPgpool(ctx, pgserver.Plain(c))
		return err
	})
	if err != nil {
		return all, err
	}
	if proxy.FailsOver {
		all.add(false, "Pgpool-II detaches the primary when a session is terminated",
			"Break is refused, and the locks of a broken connection may stay for one TTL", pgserver.AllowTermination)
	}
	if proxy.Found && reachesStandby(ctx, trySession) {
		all.add(true, "Pgpool-II sends the locks of some sessions to a standby", "those sessions are refused, so locks fail at random", pgserver.RouteToPrimary)
	}
	return append(all, checkPrimaries(ctx, connector)...), nil
}

const grantIt = "grant that permission, or run the check as a user who has it"

type findingList []checkup.Finding

func (l *findingList) add(grave bool, what, why, mend string) {
	*l = append(*l, checkup.Finding{Grave: grave, What: what, Why: why, Mend: mend})
}

// serverStatus contains a server's settings and usage as text. A value is empty if the user may not read it.
type serverStatus struct {
	version, durableWAL, statementTimeout string
	connections, maxConnections           string
	locks, maxLocks, locksPerTransaction  string
	standbyNames, standbys                string
}

// read queries each value, and adds a finding if the user may not read it.
func (s *serverStatus) read(ctx context.Context, c *pgconn.PgConn, all *findingList) error {
	questions := []struct {
		answer     *string
		about, sql string
	}{
		{&s.version, "the server's version", "current_setting('server_version_num')"},
		{&s.durableWAL, "fsync", pgserver.DurableWALSQL},
		{&s.maxConnections, "max_connections", "current_setting('max_connections')"},
		{&s.connections, "the number of connections", "count(datid) FROM pg_stat_activity"},
		{&s.maxLocks, "the size of the lock table", "current_setting('max_locks_per_transaction')::int * (current_setting('max_connections')::int + current_setting('max_prepared_transactions')::int)"},
		{&s.locks, "the number of locks", "(SELECT count(*) FROM " + pgserver.LockTableSQL + ")"},
		{&s.standbyNames, "synchronous_standby_names", "current_setting('synchronous_standby_names')"},
		{&s.standbys, "the standbys", "CASE WHEN bool_or(sync_state <> 'async') THEN 'sync' WHEN bool_or(sync_state IS NULL) THEN 'hidden' ELSE 'none' END FROM pg_stat_replication"},
		{&s.statementTimeout, "statement_timeout", "setting FROM pg_settings WHERE name = 'statement_timeout'"},
		{&s.locksPerTransaction, "max_locks_per_transaction", "current_setting('max_locks_per_transaction')"},
	}
	for _, q := range questions {
		switch rows, err := pgconnect.Query(ctx, c, "SELECT "+q.sql); {
		case pgerr.HasCode(err, pgerr.InsufficientPrivilege):
			*all = append(*all, checkup.Unchecked("could not read "+q.about, err.Error(), grantIt))
		case err != nil:
			return err
		case len(rows) == 1:
			*q.answer = rows[0][0]
		}
	}
	return nil
}

// ifManaged follows advice with ALTER SYSTEM, which needs a superuser.
const ifManaged = " (on a managed service, change that parameter in its settings)"

// check adds a finding for each value that puts locks at risk.
func (s *serverStatus) check(all *findingList) {
	number := func(text string) int { n, _ := strconv.Atoi(text); return n }
	if number(s.version) < 140000 {
		all.add(false, "the server is older than version 14", "it has no idle_session_timeout, so a dead host's locks stay until TCP times out, which may take hours",
			"upgrade it, or: ALTER SYSTEM SET tcp_keepalives_idle = 30; SELECT pg_reload_conf()"+ifManaged)
	}
	if s.durableWAL == "f" {
		all.add(true, "fsync is off", "after a crash fencing tokens can go backwards, and the storage may accept stale writes or refuse all writes", "ALTER SYSTEM SET fsync = on; SELECT pg_reload_conf()"+ifManaged)
	}
	if limit := number(s.maxConnections); number(s.connections) > limit*8/10 {
		all.add(true, s.connections+" of "+s.maxConnections+" connections are in use", "at the limit, clients can neither connect nor reconnect",
			"ALTER SYSTEM SET max_connections = "+strconv.Itoa(2*limit)+" and restart the server"+ifManaged+", or use a pooler with pool_mode = session")
	}
	if limit := number(s.maxLocks); number(s.locks) > limit/2 {
		all.add(true, s.locks+" of "+s.maxLocks+" lock table entries are in use", "a full lock table fails acquisitions and other clients' statements",
			"ALTER SYSTEM SET max_locks_per_transaction = "+strconv.Itoa(max(256, 4*number(s.locksPerTransaction)))+" and restart the server"+ifManaged)
	}
	if s.standbyNames != "" && s.standbys == "hidden" {
		*all = append(*all, checkup.Unchecked("could not read whether a connected standby is synchronous", "without one, locks with a fencing token are unavailable", "run the check as a member of pg_monitor"))
	}
	if s.standbyNames != "" && s.standbys == "none" {
		all.add(true, "synchronous_standby_names is "+strconv.Quote(s.standbyNames)+", and no such standby is connected", "commits wait for it, and so does each lock with a fencing token",
			"start the standby; if you clear synchronous_standby_names instead, a failover can lose commits")
	}
	if ms := number(s.statementTimeout); 0 < ms && ms < 1000 {
		all.add(false, "statement_timeout is "+s.statementTimeout+" ms", "statements that wait for a lock time out", "give the locks their own role, so that other queries keep the limit, and as that role run: ALTER ROLE CURRENT_USER SET statement_timeout = 0")
	}
}

// reachesStandby reports whether Pgpool-II sends a session's locks to a standby. It tries several
// sessions, since Pgpool-II chooses each session's server at random.
func reachesStandby(ctx context.Context, trySession func(context.Context) error) bool {
	for range 20 {
		if err := trySession(ctx); err != nil {
			return errors.Is(err, pgserver.ErrBalanced)
		}
	}
	return false
}

// checkPrimaries connects to every address, and reports if several servers would grant locks.
func checkPrimaries(ctx context.Context, connector *pgconnect.Connector) (all []checkup.Finding) {
	primaries := make(map[string]string) // addresses by server ID
	dialed := make(map[string]bool)
	reached := make(map[string]bool)
	o := pgconnect.QueryOptions()
	o.OnDial = func(addr string) { dialed[addr] = true }
	o.OnLogin = func(addr string) { reached[addr] = true }
	o.Validate = func(ctx context.Context, c pgconnect.Candidate) error {
		if id, err := pgserver.PrimaryID(ctx, c.Conn, ""); err == nil {
			primaries[id] = c.Addr
		}
		return pgconnect.ErrSkipped
	}
	_, _ = connector.ConnectInOrder(ctx, o)
	if len(primaries) > 1 {
		all = append(all, checkup.Finding{
			Grave: true, What: strings.Join(slices.Sorted(maps.Values(primaries)), " and ") + " are separate primaries",
			Why:  "each has its own locks, so clients that reach different ones hold the same lock",
			Mend: "list only one primary and its standbys; after a switchover, stop the old primary",
		})
	}
	for _, addr := range slices.Sorted(maps.Keys(dialed)) {
		if !reached[addr] {
			all = append(all, checkup.Unchecked("could not connect to "+addr, "if it is a second primary, it has its own locks", "make it reachable, or remove it from the URL"))
		}
	}
	return all
}
