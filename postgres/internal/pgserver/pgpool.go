package pgserver

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/postgres/internal/pgerr"
)

// Pgpool-II keeps a session for each client, but differs from other poolers in two ways:
//
//   - It may send a SELECT to a standby, which has advisory locks of its own. So package pgsession
//     never marks a standby's session, and a guarded statement then does nothing there.
//   - It may mistake a terminated backend for a shutdown, and detach the primary. So the store calls
//     DetectPgpool before it terminates a backend.

// Remedies for the two differences.
const (
	AllowTermination = "set failover_on_backend_shutdown = off in pgpool.conf (Pgpool-II 4.3 or newer)"
	RouteToPrimary   = "connect directly to the primary, keep locks in a SQL table with postgres+table://, or leave Pgpool-II's write_function_list empty"
)

// ErrBalanced refuses a proxy that sends a session's statements to a standby.
var ErrBalanced = fmt.Errorf("%w: a proxy sends advisory locks to a standby, where they exclude nobody: %s", driver.ErrUnsupported, RouteToPrimary)

// Pgpool is the result of DetectPgpool.
type Pgpool struct {
	Found     bool
	FailsOver bool // it detaches the primary when one of the primary's backends is terminated
}

// DetectPgpool reports whether c passes through Pgpool-II, and whether terminating a backend would
// cause a failover. Through any other proxy or a Unix socket, it leaves a syntax error in the
// server's log. So it is not part of the handshake.
func DetectPgpool(ctx context.Context, c Querier) (Pgpool, error) {
	if direct, err := isDirect(ctx, c); direct || err != nil {
		return Pgpool{}, err
	}
	rows, err := c.Query(ctx, "PGPOOL SHOW ALL /* Interlock looks for Pgpool-II; an error is harmless */")
	if pgerr.IsStatementError(err) {
		return Pgpool{}, nil
	} else if err != nil {
		return Pgpool{}, err
	}
	config := make(map[string]string)
	for _, row := range rows {
		if len(row) > 1 {
			config[row[0]] = row[1]
		}
	}
	if config["failover_on_backend_shutdown"] == "off" || config["backend_clustering_mode"] == "raw" {
		return Pgpool{Found: true}, nil
	}
	if failsOver, alike := backendsFailOver(config); alike {
		return Pgpool{Found: true, FailsOver: failsOver}, nil
	}
	nodes, err := c.Query(ctx, "SHOW pool_nodes") // it waits for a silent standby
	keepsPrimary := slices.ContainsFunc(nodes, func(columns []string) bool {
		const id, status = 0, 3 // the role follows the status, at a position that depends on the version
		isPrimary := len(columns) > status && slices.Contains(columns[status:], "primary")
		return isPrimary && isKept(config, columns[id])
	})
	return Pgpool{Found: true, FailsOver: !keepsPrimary}, err
}

// backendsFailOver reports whether Pgpool-II may detach its backends, if that is alike for all of them.
func backendsFailOver(config map[string]string) (failsOver, alike bool) {
	var someKept, someDetached bool
	for name := range config {
		if id, isFlag := strings.CutPrefix(name, "backend_flag"); isFlag {
			someKept = someKept || isKept(config, id)
			someDetached = someDetached || !isKept(config, id)
		}
	}
	return someDetached, someKept != someDetached
}

// isKept reports whether Pgpool-II never detaches the backend with that id.
func isKept(config map[string]string, id string) bool {
	return strings.Contains(config["backend_flag"+id], "DISALLOW_TO_FAILOVER")
}

// isDirect reports whether the server sees the connection's own address.
func isDirect(ctx context.Context, c Querier) (bool, error) {
	rows, err := c.Query(ctx, "SELECT host(inet_client_addr()), inet_client_port()")
	if pgerr.IsStatementError(err) {
		return false, nil
	} else if len(rows) == 0 {
		return false, err
	}
	return net.JoinHostPort(rows[0][0], rows[0][1]) == fmt.Sprint(c.LocalAddr()), nil
}

// TerminateSQL returns an expression for a Querier, whose literal pid makes Pgpool-II expect the end
// of that backend. A login may terminate its own backends, but not while it acts as another role. So
// in that case the transaction leaves the role first.
func TerminateSQL(pid int) string {
	return fmt.Sprintf(`CASE WHEN current_setting('role') = 'none' THEN pg_terminate_backend(%d)
		WHEN (SELECT count(set_config('role', 'none', true)) FROM pg_stat_get_activity(%[1]d) WHERE usesysid = quote_ident(session_user)::regrole) >= 0
		THEN pg_terminate_backend(%[1]d) END`, pid)
}
