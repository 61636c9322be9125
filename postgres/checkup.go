package postgres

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
	"github.com/interlock-go/lock/postgres/internal/pgconnect"
)

var _ checkup.Patient = (*store)(nil)

// Checkup implements [checkup.Patient].
func (st *store) Checkup(ctx context.Context) ([]checkup.Finding, error) {
	all := slices.Clone(st.urlFindings)
	found := func(grave bool, what, why, mend string) {
		all = append(all, checkup.Finding{Grave: grave, What: what, Why: why, Mend: mend})
	}
	var proxy pgpool
	err := st.withConn(ctx, func(c *pgconn.PgConn) error {
		trip, err := checkup.Trip(func() error { _, err := pgconnect.Query(ctx, c, "SELECT 1"); return err })
		if err != nil {
			return err
		}
		all = append(all, checkup.Slow(trip, lock.DefaultTTL)...)
		questions := []struct{ about, sql string }{
			{"the server's version", "current_setting('server_version_num')"},
			{"fsync", walIsDurable},
			{"max_connections", "current_setting('max_connections')"},
			{"the number of connections", "count(datid) FROM pg_stat_activity"},
			{"the size of the lock table", "current_setting('max_locks_per_transaction')::int * (current_setting('max_connections')::int + current_setting('max_prepared_transactions')::int)"},
			{"the number of locks", locksInTable},
			{"synchronous_standby_names", "current_setting('synchronous_standby_names')"},
			{"the standbys", "CASE WHEN bool_or(sync_state <> 'async') THEN 'sync' WHEN bool_or(sync_state IS NULL) THEN 'hidden' ELSE 'none' END FROM pg_stat_replication"},
			{"statement_timeout", "setting FROM pg_settings WHERE name = 'statement_timeout'"},
			{"max_locks_per_transaction", "current_setting('max_locks_per_transaction')"},
		}
		r := make([]string, len(questions))
		for i, q := range questions {
			switch rows, err := pgconnect.Query(ctx, c, "SELECT "+q.sql); {
			case isCode(err, "42501"):
				all = append(all, checkup.Unchecked("could not read "+q.about, err.Error(), "grant that permission, or run the check as a user who has it"))
			case err != nil:
				return err
			case len(rows) == 1:
				r[i] = rows[0][0]
			}
		}
		if _, err := pgconnect.Query(ctx, c, checkTerminate); isUnusable(err) {
			found(false, "cannot terminate sessions: "+err.Error(), "Break fails, and the locks of a broken connection may stay for one TTL", "GRANT the user EXECUTE on pg_terminate_backend and SELECT on pg_locks")
		}
		if cause := st.caps.noTokens; cause != nil {
			found(false, "fencing tokens are unavailable: "+cause.Error(), "only locks without a token work", "GRANT EXECUTE on a revoked function; on Aurora set rds.logical_replication, or use a transaction lock")
		}
		number := func(i int) int { n, _ := strconv.Atoi(r[i]); return n }
		if number(0) < 140000 {
			found(false, "the server is older than version 14", "it has no idle_session_timeout, so a dead host's locks stay until TCP times out, which may take hours",
				"upgrade it, or: ALTER SYSTEM SET tcp_keepalives_idle = 30; SELECT pg_reload_conf()")
		}
		if r[1] == "f" {
			found(true, "fsync is off", "after a crash fencing tokens can go backwards, and the storage may accept stale writes or refuse all writes", "ALTER SYSTEM SET fsync = on; SELECT pg_reload_conf()")
		}
		if most, now := number(2), number(3); now > most*8/10 {
			found(true, r[3]+" of "+r[2]+" connections are in use", "at the limit, clients can neither connect nor reconnect",
				"ALTER SYSTEM SET max_connections = "+strconv.Itoa(2*most)+" and restart the server, or use a pooler with pool_mode = session")
		}
		if most, now := number(4), number(5); now > most/2 {
			found(true, r[5]+" of "+r[4]+" lock table entries are in use", "a full lock table fails acquisitions and other clients' statements",
				"ALTER SYSTEM SET max_locks_per_transaction = "+strconv.Itoa(max(256, 4*number(9)))+" and restart the server")
		}
		if r[6] != "" && r[7] == "hidden" {
			all = append(all, checkup.Unchecked("could not read whether a connected standby is synchronous", "without one, locks with a fencing token are unavailable", "run the check as a member of pg_monitor"))
		}
		if r[6] != "" && r[7] == "none" {
			found(true, "synchronous_standby_names is "+strconv.Quote(r[6])+", and no such standby is connected", "commits wait for it, and so does each lock with a fencing token",
				"start the standby; if you clear synchronous_standby_names instead, a failover can lose commits and set tokens back")
		}
		if ms := number(8); 0 < ms && ms < 1000 {
			found(false, "statement_timeout is "+r[8]+" ms", "statements that wait for a lock time out", "give the locks their own role, so that other queries keep the limit, and as that role run: ALTER ROLE CURRENT_USER SET statement_timeout = 0")
		}
		proxy, err = detectPgpool(ctx, plainConn{c})
		return err
	})
	if err != nil {
		return all, err
	}
	if proxy.failsOver {
		found(false, "Pgpool-II detaches the primary when a session is terminated",
			"Break is refused, and the locks of a broken connection may stay for one TTL", allowTermination)
	}
	if proxy.found && st.reachesStandby(ctx) {
		found(true, "Pgpool-II sends the locks of some sessions to a standby", "those sessions are refused, so locks fail at random", routeToPrimary)
	}
	return append(all, st.checkPrimaries(ctx)...), nil
}

// reachesStandby tries several sessions, since Pgpool-II chooses each one's server at random.
func (st *store) reachesStandby(ctx context.Context) bool {
	for range 20 {
		s, err := st.connect(ctx, maxTTL)
		if err != nil {
			return errors.Is(err, errBalanced)
		}
		s.end(errClosed)
	}
	return false
}

// checkPrimaries connects to every address, and reports if several servers would grant locks.
func (st *store) checkPrimaries(ctx context.Context) (all []checkup.Finding) {
	primaries := make(map[string]string) // addresses by serverID
	dialed, reached := make(map[string]bool), make(map[string]bool)
	o := queryOptions()
	o.OnDial = func(addr string) { dialed[addr] = true }
	o.OnLogin = func(addr string) { reached[addr] = true }
	o.Validate = func(ctx context.Context, c pgconnect.Candidate) error {
		if id, err := primaryID(ctx, c.Conn); err == nil {
			primaries[id] = c.Addr
		}
		return pgconnect.ErrSkipped
	}
	_, _ = st.connector.ConnectInOrder(ctx, o)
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
