// Package pginspect shows and breaks the advisory locks of a database, for operators and for leader.Of.
// No lock depends on it.
//
// The server knows only the numbers of locks and their sessions. Names, owners and the time of a grant
// come from the labels and stamps that holders publish.
package pginspect

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/tasks"
	"github.com/interlock-go/lock/internal/contract"
	"github.com/interlock-go/lock/internal/storekit/errclass"
	"github.com/interlock-go/lock/postgres/internal/pgconnect"
	"github.com/interlock-go/lock/postgres/internal/pgerr"
	"github.com/interlock-go/lock/postgres/internal/pgkeys"
	"github.com/interlock-go/lock/postgres/internal/pgserver"
)

// Inspector is a [driver.Inspector] on connections that hold no locks.
type Inspector struct {
	prefix    string
	connector *pgconnect.Connector
	reader    reader
	life      context.Context
	bg        *tasks.Group
}

// New returns an Inspector for the locks under prefix. When life ends, goroutines of bg close its
// connections.
func New(life context.Context, bg *tasks.Group, connector *pgconnect.Connector, prefix string) *Inspector {
	return &Inspector{prefix: prefix, connector: connector, reader: reader{turns: make(chan struct{}, maxReaders)}, life: life, bg: bg}
}

// advisoryLocksSQL finds the sessions with advisory locks in this database, those of other
// programs included. The server hides the start time and address of other users' sessions.
const advisoryLocksSQL = `SELECT l.classid::bigint << 32 | l.objid::bigint, l.granted::text, l.pid::text,
		extract(epoch FROM a.backend_start)::text, coalesce(host(a.client_addr), CASE WHEN a.backend_start IS NULL THEN 'a hidden address' ELSE 'a local socket' END), coalesce(a.application_name, ''), l.objsubid::text
	FROM pg_locks l JOIN pg_stat_activity a USING (pid)
	WHERE l.locktype = 'advisory' AND (l.objsubid = 1 AND l.mode IN ('ExclusiveLock', 'ShareLock') OR ` + pgkeys.IsLabelSQL + `) AND l.database = ` + pgconnect.ThisDatabase

// lockRow is a session that holds a lock or waits for it.
type lockRow struct {
	key     int64
	granted bool
	pid     string
	driver.Entry
}

// queryLocks runs a query with the columns of advisoryLocksSQL, and returns the locks with their labels.
// It uses a separate connection, since waiters may block on all sessions.
func (in *Inspector) queryLocks(ctx context.Context, sql string, params ...string) ([]lockRow, error) {
	rows, err := in.Read(ctx, sql, params...)
	if err != nil {
		return nil, errclass.Doubt(in.connector.Dialer(), err)
	}
	const (
		colKey = iota
		colGranted
		colPID
		colStart
		colAddr
		colApplication
		colArity // 2 for a label's number
	)
	labels := make(map[string][]int64) // by process
	for _, row := range rows {
		if row[colArity] == "2" {
			number, _ := strconv.ParseInt(row[colKey], 10, 64)
			labels[row[colPID]] = append(labels[row[colPID]], number)
		}
	}
	var all []lockRow
	for _, row := range rows {
		if row[colArity] == "2" {
			continue
		}
		r := lockRow{granted: row[colGranted] == "true", pid: row[colPID]}
		r.key, _ = strconv.ParseInt(row[colKey], 10, 64)
		r.Name = pgkeys.Name(r.key)
		r.ID = r.pid + " " + row[colStart]
		r.Left = pgconnect.TTLOfApplication(row[colApplication])
		r.Client = fmt.Sprintf("%s, process %s of the server, %s", row[colAddr], r.pid, pgconnect.DescribeApplication(row[colApplication]))
		pgkeys.DecodeLabel(r.key, labels[r.pid], &r.Entry)
		all = append(all, r)
	}
	return all, nil
}

// Inspect implements [driver.Inspector]. The waiters are in no particular order.
func (in *Inspector) Inspect(ctx context.Context, name string) ([]driver.Entry, error) {
	key := pgkeys.Lock(in.prefix, name)
	sessions, err := in.queryLocks(ctx, advisoryLocksSQL+" AND ("+pgkeys.MatchSQL("$1")+" OR "+pgkeys.MatchSQL("$2")+" OR "+pgkeys.MatchLabelSQL("$3")+")",
		strconv.FormatInt(key, 10), strconv.FormatInt(pgkeys.Queue(key), 10), strconv.FormatInt(pgkeys.LabelTag(key), 10))
	if err != nil {
		return nil, err
	}
	var all []driver.Entry
	seen := make(map[string]bool) // a waiter may have rows for both the lock and its queue lock
	slices.SortStableFunc(sessions, func(a, b lockRow) int { return cmp.Compare(a.rank(key), b.rank(key)) })
	for _, s := range sessions {
		if seen[s.pid] {
			continue
		}
		seen[s.pid] = true
		s.Name = name
		s.Waits = !s.holds(key)
		if s.Waits {
			s.Left = 0
			s.HeldFor = 0
		}
		all = append(all, s.Entry)
	}
	return all, nil
}

func (r *lockRow) holds(key int64) bool { return r.granted && r.key == key }

// rank sorts the holders of a lock before its waiters.
func (r *lockRow) rank(key int64) int {
	if r.holds(key) {
		return 0
	}
	return 1
}

// List implements [driver.Inspector]. The server does not know the names, so each entry
// has the name that [pgkeys.Name] returns for its number.
func (in *Inspector) List(ctx context.Context, prefix string) iter.Seq2[driver.Entry, error] {
	return func(yield func(driver.Entry, error) bool) {
		common := min(len(prefix), len(pgkeys.NamePrefix))
		if prefix[:common] != pgkeys.NamePrefix[:common] {
			yield(driver.Entry{}, fmt.Errorf("%w: the server stores hashes, not names: list all locks, without a prefix", driver.ErrUnsupported))
			return
		}
		sessions, err := in.queryLocks(ctx, advisoryLocksSQL)
		if err != nil {
			yield(driver.Entry{}, err)
			return
		}
		queues := make(map[int64]bool)
		slots := make(map[int64]bool)
		for _, s := range sessions {
			queues[pgkeys.Queue(s.key)] = true
			slots[pgkeys.FirstSlot(s.key)] = true
		}
		for _, s := range sessions {
			internal := queues[s.key] || slots[s.key&^pgkeys.SlotMask] || pgkeys.IsCheck(s.key)
			listed := s.granted && !internal && strings.HasPrefix(s.Name, prefix)
			if listed && !yield(s.Entry, nil) {
				return
			}
		}
		if !contract.WantsWaiters(ctx) {
			return
		}
		for _, e := range waitersIn(sessions) {
			if strings.HasPrefix(e.Name, prefix) && !yield(e, nil) {
				return
			}
		}
	}
}

// waitersIn returns the sessions that wait for a held lock or have its queue lock, as Inspect does.
func waitersIn(sessions []lockRow) (waiters []driver.Entry) {
	type sessionLock struct {
		pid string
		key int64
	}
	lockOf := make(map[int64]int64) // by its own key, and by that of its queue lock
	seen := make(map[sessionLock]bool)
	for _, s := range sessions {
		if s.granted {
			lockOf[s.key] = s.key
			seen[sessionLock{s.pid, s.key}] = true
		}
	}
	for _, s := range sessions {
		if s.granted {
			lockOf[pgkeys.Queue(s.key)] = s.key
		}
	}
	for _, s := range sessions {
		key, held := lockOf[s.key]
		if held && !seen[sessionLock{s.pid, key}] {
			seen[sessionLock{s.pid, key}] = true
			waiters = append(waiters, driver.Entry{Name: pgkeys.Name(key), ID: s.ID, Client: s.Client, Waits: true})
		}
	}
	return waiters
}

var errWouldFailOver = fmt.Errorf("%w: Pgpool-II would detach the primary if the holder's session were terminated: stop the holder's process, or %s", driver.ErrUnsupported, pgserver.AllowTermination)

const terminateRights = "use the holder's login, or have an administrator run GRANT pg_signal_backend TO your role, which can then terminate other roles' sessions too; only a superuser can terminate a superuser's session"

// Revoke implements [driver.Inspector]. It ends the holder's session, which is the only
// way to free its lock. It refuses if the session holds locks of other names too.
func (in *Inspector) Revoke(ctx context.Context, e driver.Entry) error {
	key := pgkeys.Lock(in.prefix, e.Name)
	process, began, _ := strings.Cut(e.ID, " ")
	began, term, _ := strings.Cut(began, " ")
	pid, err := strconv.Atoi(process)
	if err != nil || strings.Trim(began, "0123456789.") != "" { // both become part of a statement
		return driver.ErrTaken
	}
	if term != "" { // the session may lead a later term by now
		current, err := in.Inspect(ctx, e.Name)
		if err != nil {
			return err
		}
		if len(current) == 0 || current[0].ID != e.ID {
			return driver.ErrTaken
		}
	}
	return in.connector.WithConn(ctx, func(c *pgconn.PgConn) error {
		if proxy, err := pgserver.DetectPgpool(ctx, pgserver.Plain(c)); err != nil {
			return err
		} else if proxy.FailsOver {
			return errWouldFailOver
		}
		return terminateHolder(ctx, pgserver.Plain(c), key, pid, began)
	})
}

// terminateHolder terminates the backend with that pid and start time, if it holds the lock key and no
// lock of any other name. It returns ErrTaken if the backend does not hold the lock.
func terminateHolder(ctx context.Context, c pgserver.Querier, key int64, pid int, began string) error {
	rows, err := c.Query(ctx, fmt.Sprintf(`SELECT count(*), CASE WHEN count(*) = 1 AND bool_or(%s) THEN %s ELSE bool_or(%[1]s) END::text
			FROM pg_locks l JOIN pg_stat_activity a USING (pid)
			WHERE l.locktype = 'advisory' AND l.objsubid = 1 AND l.granted AND l.pid = %[3]d AND coalesce(extract(epoch FROM a.backend_start)::text, '') = '%s'
				AND (l.classid::bigint << 32 | l.objid::bigint) NOT BETWEEN %d AND %d`,
		pgkeys.MatchSQL(fmt.Sprintf("'%d'", key)), pgserver.TerminateSQL(pid), pid, began, pgkeys.FirstSlot(key), pgkeys.FirstSlot(key)|pgkeys.SlotMask))
	switch {
	case pgerr.HasCode(err, pgerr.InsufficientPrivilege) && !strings.Contains(err.Error(), "pg_terminate_backend"): // that error names the revoked function
		return fmt.Errorf("%w; %s", err, terminateRights)
	case err != nil:
		return err
	case len(rows) != 1 || rows[0][1] != "true":
		return driver.ErrTaken
	case rows[0][0] != "1":
		return fmt.Errorf("%w: the holder's session has %s locks, which would all be lost; to terminate it anyway, run SELECT pg_terminate_backend(%d)", driver.ErrUnsupported, rows[0][0], pid)
	}
	return nil
}
