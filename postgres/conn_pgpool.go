package postgres

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"

	"github.com/interlock-go/lock/driver"
)

// Pgpool-II keeps a session for each client, but differs from other poolers in two ways:
//
//   - It may send a SELECT to a standby, which has advisory locks of its own. So configure never
//     marks a standby's session, and sessionGuard then takes no lock there.
//   - It may mistake a terminated backend for a shutdown, and detach the primary. So the store calls
//     detectPgpool before it terminates a backend.

const (
	allowTermination = "set failover_on_backend_shutdown = off in pgpool.conf (Pgpool-II 4.3 or newer)"
	routeToPrimary   = "connect directly to the primary, keep locks in a SQL table with postgres+table://, or leave Pgpool-II's write_function_list empty"
)

var (
	errBalanced      = fmt.Errorf("%w: a proxy sends advisory locks to a standby, where they exclude nobody: %s", driver.ErrUnsupported, routeToPrimary)
	errWouldFailOver = fmt.Errorf("%w: Pgpool-II would detach the primary if the holder's session were terminated: stop the holder's process, or %s", driver.ErrUnsupported, allowTermination)
)

// pgpool is the result of detectPgpool.
type pgpool struct {
	found     bool
	failsOver bool // it detaches the primary when one of the primary's backends is terminated
}

// detectPgpool reports whether c passes through Pgpool-II, and whether terminating a backend would
// cause a failover. Through any other proxy or a Unix socket, it leaves a syntax error in the
// server's log. So it is not part of the handshake.
func detectPgpool(ctx context.Context, c querier) (pgpool, error) {
	if direct, err := isDirect(ctx, c); direct || err != nil {
		return pgpool{}, err
	}
	rows, err := c.query(ctx, "PGPOOL SHOW ALL /* Interlock looks for Pgpool-II; an error is harmless */")
	if isStatementError(err) {
		return pgpool{}, nil
	} else if err != nil {
		return pgpool{}, err
	}
	config := make(map[string]string)
	for _, row := range rows {
		if len(row) > 1 {
			config[row[0]] = row[1]
		}
	}
	if config["failover_on_backend_shutdown"] == "off" || config["backend_clustering_mode"] == "raw" {
		return pgpool{found: true}, nil
	}
	if failsOver, alike := backendsFailOver(config); alike {
		return pgpool{found: true, failsOver: failsOver}, nil
	}
	nodes, err := c.query(ctx, "SHOW pool_nodes") // it waits for a silent standby
	keepsPrimary := slices.ContainsFunc(nodes, func(columns []string) bool {
		const id, status = 0, 3 // the role follows the status, at a position that depends on the version
		isPrimary := len(columns) > status && slices.Contains(columns[status:], "primary")
		return isPrimary && isKept(config, columns[id])
	})
	return pgpool{found: true, failsOver: !keepsPrimary}, err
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
func isDirect(ctx context.Context, c querier) (bool, error) {
	rows, err := c.query(ctx, "SELECT host(inet_client_addr()), inet_client_port()")
	if isStatementError(err) {
		return false, nil
	} else if len(rows) == 0 {
		return false, err
	}
	return net.JoinHostPort(rows[0][0], rows[0][1]) == fmt.Sprint(c.localAddr()), nil
}
