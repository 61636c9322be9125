//go:build unix

package sqltest

import (
	"testing"
	"time"

	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// Pgpool-II sends all that it takes for a read to a standby that lags. NeedPgpool fails the test if a
// takeover has detached the primary.
func TestPgpool_Long(t *testing.T) {
	s, primary := sharedPostgres(t)
	exec(t, s.admin, countersSchema+"; GRANT SELECT, UPDATE ON counters TO app")
	standby := testserver.NeedPostgres(t, testserver.PostgresOptions{StandbyOf: primary})
	exec(t, connect(t, "pgx", standby.URL()), "SELECT pg_wal_replay_pause()")
	exec(t, s.admin, "INSERT INTO data VALUES (1)")
	for name, setting := range map[string]string{"default": "", "function list": "write_function_list = 'nextval,setval'"} {
		s.run(t, name, func(t *testing.T, s sharedServer) {
			proxy := testserver.NeedPgpool(t, []*testserver.Postgres{primary, standby}, "backend_weight0 = 0", "num_init_children = 100", setting)
			s.dsn = "postgres://app@" + proxy.Addr() + "/postgres?sslmode=disable"
			s.run(t, "reads", readsSeeThePrimary)
			s.run(t, "takeover", successorIsNotStarved)
			s.run(t, "stopped in a statement", sharerStoppedInStatement)
			frozenWriters(t, s.admin, map[string]busyHolder{
				"Write":       {Client: "pgx", DSN: s.dsn, Call: "Write"},
				"WriteShared": {Client: "pgx", DSN: s.dsn, Call: "WriteShared"},
				"Check":       {Client: "pgxfence", DSN: s.dsn, Call: "Check"},
			}, 16)
			s.carts = true
			for _, level := range isolationLevels[:2] {
				at := s.postgresAt(level)
				at.run(t, "carts read at "+level, readsSeeThePrimary)
				at.run(t, "stale cart at "+level, staleTokenRaisesNone)
				at.run(t, "silent cart at "+level, silentCartIsEnded)
			}
		})
	}
}

func readsSeeThePrimary(t *testing.T, s sharedServer) {
	ctx := expect.Context(t)
	var unfenced int
	must(t, connect(t, s.driver, s.dsn).QueryRowContext(ctx, "SELECT count(*) FROM data").Scan(&unfenced))
	if unfenced > 0 {
		t.Fatal("a plain read does not reach a standby that lags")
	}
	for _, s.native = range []bool{false, true} {
		calls := s.open(t, 1, time.Hour)
		for _, call := range []string{"Write", "WriteShared", "Check", "CheckShared", "Write", "WriteShared"} {
			must(t, calls[call](ctx, t.Name(), 5, func(tx openTx) error {
				n, err := tx.number(ctx, "SELECT count(*) FROM data")
				if n == 0 {
					t.Errorf("%s (with pgxfence: %v) reads from the standby", call, s.native)
				}
				return err
			}))
		}
	}
}
