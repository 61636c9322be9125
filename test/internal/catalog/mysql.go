package catalog

import (
	"database/sql"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/interlock-go/lock/internal/harness/testserver"
	_ "github.com/interlock-go/lock/mysql" // its schemes, and the driver "mysql"
)

func mysqlSetups() []Setup {
	return []Setup{{Name: "mysql", Page: "mysql", RestartEndsLocks: true, deploy: deployMySQL}}
}

// MySQL is the Admin of named locks and of the table on MariaDB and MySQL. The administrator
// is root, who has no password.
type MySQL struct {
	Primary *testserver.MariaDB // at the start
	Oracle  bool                // the servers are MySQL, not MariaDB

	options Options
	started int
}

// Exec runs statements on a server as the administrator, in the database test: see [ExecSQL].
func (*MySQL) Exec(t testing.TB, server *testserver.MariaDB, statements ...string) *sql.DB {
	t.Helper()
	return ExecSQL(t, "mysql", server.DSN(), statements...)
}

// AddReplica starts a read-only replica of a server, and returns when it has that server's users
// and data. It needs Options.Replicable.
func (m *MySQL) AddReplica(t testing.TB, of *testserver.MariaDB) *testserver.MariaDB {
	t.Helper()
	if !m.options.Replicable {
		t.Fatal("a replica needs Options.Replicable")
	}
	replica := m.start(t)
	_, port, err := net.SplitHostPort(of.Addrs()[0])
	must(t, err)
	change := "CHANGE MASTER TO MASTER_HOST = '127.0.0.1', MASTER_PORT = %s, MASTER_USER = 'root', MASTER_CONNECT_RETRY = 1"
	if m.Oracle {
		change = "CHANGE REPLICATION SOURCE TO SOURCE_HOST = '127.0.0.1', SOURCE_PORT = %s, SOURCE_USER = 'root', SOURCE_CONNECT_RETRY = 1"
	}
	m.Exec(t, replica, "SET GLOBAL read_only = ON", fmt.Sprintf(change, port), "START REPLICA")
	m.AwaitReplica(t, of, replica)
	return replica
}

// AwaitReplica returns when a replica has applied all that its source has written so far.
func (m *MySQL) AwaitReplica(t testing.TB, source, replica *testserver.MariaDB) {
	t.Helper()
	var file string
	var position int64
	status, wait, columns := "SHOW MASTER STATUS", "MASTER_POS_WAIT", []any{&file, &position, new(any), new(any)}
	if m.Oracle {
		status, wait, columns = "SHOW BINARY LOG STATUS", "SOURCE_POS_WAIT", append(columns, new(any))
	}
	must(t, m.Exec(t, source).QueryRowContext(bounded(t), status).Scan(columns...))
	var events sql.NullInt64
	must(t, m.Exec(t, replica).QueryRowContext(bounded(t), "SELECT "+wait+"(?, ?)", file, position).Scan(&events))
	if !events.Valid {
		t.Fatalf("%s does not replicate", replica.Addrs()[0])
	}
}

func (m *MySQL) start(t testing.TB) *testserver.MariaDB {
	m.started++
	var args []string
	if m.options.Replicable {
		args = []string{"--server-id=" + strconv.Itoa(m.started), "--log-bin=binlog", "--log-slave-updates", "--sync-binlog=1"}
	}
	return testserver.NeedMariaDBWith(t, testserver.MariaDBOptions{
		Stock: !m.options.Tuned || !m.options.NoLogin, // a tuned server has no users
		TLS:   m.options.TLS, MySQL: m.Oracle, Args: slices.Concat(args, m.options.Settings),
	})
}

// startMySQL starts a server on which User may log in.
func startMySQL(t testing.TB, o Options, oracle bool) (*MySQL, *Deployment) {
	m := &MySQL{Oracle: oracle, options: o}
	m.Primary = m.start(t)
	url := o.url("mysql", m.Primary.Addrs()...)
	if o.NoLogin {
		url = strings.Replace(url, "://", "://root@", 1)
	} else {
		m.Exec(t, m.Primary, "CREATE USER "+User+" IDENTIFIED BY '"+Password+"'")
	}
	return m, &Deployment{URL: url, Certs: m.Primary.Certs(), Servers: servers(m.Primary.Members), Admin: m}
}

func deployMySQL(t testing.TB, o Options) *Deployment {
	Printed(t, PagePath("mysql"), `Rights needed \| to log in`)
	_, d := startMySQL(t, o, false)
	return d
}
