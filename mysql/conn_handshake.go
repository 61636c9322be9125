package mysql

import (
	"context"
	"database/sql"
	"fmt"
	"strings"
	"time"

	"github.com/interlock-go/lock/driver"
)

// checkServer returns an error if the server's locks do not exclude all clients that they
// should.
func checkServer(ctx context.Context, conn *sql.Conn, greeted uint32) error {
	var id uint64  // "+ 0", since ProxySQL answers the plain question itself
	var ndb string // no variable says whether the engine is on
	if err := conn.QueryRowContext(ctx, `SELECT CONNECTION_ID() + 0, COUNT(*) FROM information_schema.ENGINES
		WHERE LOWER(ENGINE) = 'ndbcluster' AND SUPPORT IN ('YES', 'DEFAULT')`).Scan(&id, &ndb); err != nil {
		return err
	}
	if uint32(id) != greeted {
		return fmt.Errorf("%w: connected through a MySQL proxy (such as ProxySQL, MaxScale or RDS Proxy), which can reroute statements and keep a dead client's locks: connect directly to the primary", driver.ErrUnsupported)
	}
	vars, err := queryMap[string](ctx, conn, `SHOW GLOBAL VARIABLES WHERE Variable_name IN
		('read_only', 'innodb_read_only', 'wsrep_on', 'group_replication_group_name', 'group_replication_single_primary_mode', 'version')`)
	if err != nil {
		return err
	}
	vars["ndbcluster"] = ndb
	return checkTopology(vars)
}

// checkTopology returns an error if a server with these variables does not exclude all clients
// that a user would expect.
func checkTopology(vars map[string]string) error {
	switch {
	case !off(vars["wsrep_on"]):
		return fmt.Errorf("%w: Galera does not replicate named locks: use a server outside the cluster", driver.ErrUnsupported)
	case vars["group_replication_group_name"] != "" && off(vars["group_replication_single_primary_mode"]):
		return fmt.Errorf("%w: Group Replication does not replicate named locks: use single-primary mode", driver.ErrUnsupported)
	case !off(vars["ndbcluster"]):
		return fmt.Errorf("%w: NDB Cluster does not replicate named locks: use a server outside the cluster", driver.ErrUnsupported)
	case strings.Contains(vars["version"], "TiDB"):
		return fmt.Errorf("%w: TiDB has no GET_LOCK that returns at once, and expires held locks after an hour: use another store", driver.ErrUnsupported)
	case strings.Contains(vars["version"], "Vitess"), strings.Contains(vars["version"], "PlanetScale"):
		return fmt.Errorf("%w: Vitess (PlanetScale) is a proxy, so a lock is not tied to the client's connection: use another store", driver.ErrUnsupported)
	case !off(vars["read_only"]), !off(vars["innodb_read_only"]):
		return errReadOnly
	}
	return nil
}

// off reports whether a server variable is off or missing.
func off(value string) bool { return value == "" || value == "0" || value == "OFF" }

// checkLocks returns an error if the server frees a connection's lock when it takes
// another, as old ones do, or does not accept the timeout. It leaves the lock mark held.
func (c *conn) checkLocks(ctx context.Context, mark string, timeout time.Duration) error {
	if c.readOnly {
		return errReadOnly
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	seconds := int(timeout / time.Second)
	if _, err := c.ExecContext(ctx, fmt.Sprintf("SET SESSION autocommit=1, wait_timeout=%d, net_read_timeout=%[1]d", seconds)); err != nil {
		return err
	}
	var ok sql.NullBool
	err := c.QueryRowContext(ctx, fmt.Sprintf(
		"SELECT IF(GET_LOCK('%[1]s', 0), IF(GET_LOCK('%[1]s/2', 0), IS_USED_LOCK('%[1]s') = CONNECTION_ID() AND @@wait_timeout = %d AND RELEASE_LOCK('%[1]s/2'), 0), 0)", mark, seconds)).Scan(&ok)
	if err == nil && !ok.Bool {
		return errLockSemantics
	}
	return err
}
