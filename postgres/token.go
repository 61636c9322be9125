package postgres

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/await"
)

const (
	// emitLSN writes a WAL record and returns its LSN. The commit flushes it.
	emitLSN = "pg_logical_emit_message(true, 'interlock', set_config('synchronous_commit', 'local', true))::text"

	// emitToken also says whether the token must still reach a synchronous [standby].
	emitToken = emitLSN + " || CASE current_setting('synchronous_standby_names', true) WHEN '' THEN '' ELSE ' standby' END"

	// emitVerifiedLSN replaces emitLSN on Amazon Aurora, which is reported to return an unrelated
	// LSN at times. One between the insert positions before and after the call is greater than
	// every token verified earlier.
	emitVerifiedLSN = "CASE WHEN pg_current_wal_insert_lsn() >= set_config('interlock.lsn', " + emitLSN + ", true)::pg_lsn THEN '" + badLSN +
		"' WHEN current_setting('interlock.lsn')::pg_lsn > pg_current_wal_insert_lsn() THEN '" + badLSN + "' ELSE current_setting('interlock.lsn') END"
	badLSN = "unordered"

	// walIsDurable is true if a confirmed token survives a crash. Neon runs without fsync: its
	// synchronous standby, walproposer, confirms what a quorum of safekeepers has on disk.
	walIsDurable = "(current_setting('fsync') = 'on' OR current_setting('synchronous_standby_names', true) = 'walproposer')"

	// walHidden is the SQLSTATE of Aurora's WAL functions without logical replication.
	walHidden = "55000"
)

var errBadLSN = fmt.Errorf("%w: pg_logical_emit_message returned an LSN outside the current WAL position, which is unsafe as a fencing token", driver.ErrUnsupported)

// parseToken reads the answer of a statement that took a lock: "t", or with a token the
// position in the WAL, such as "16/B374D848", and whether a synchronous standby
// must have it.
func parseToken(answer string) (token int64, standby bool, err error) {
	if answer == "t" {
		return 0, false, nil
	}
	lsn, more, _ := strings.Cut(answer, " ")
	if lsn == badLSN {
		return 0, false, errBadLSN
	}
	high, low, ok := strings.Cut(lsn, "/")
	h, err1 := strconv.ParseUint(high, 16, 31)
	l, err2 := strconv.ParseUint(low, 16, 32)
	if err := errors.Join(err1, err2); !ok || err != nil || h|l == 0 {
		return 0, false, fmt.Errorf("unexpected reply: invalid LSN %q", lsn)
	}
	return int64(h<<32 | l), more != "", nil
}

// timeline is the SQL expression for the timeline of the WAL, in hexadecimal.
const timeline = "left(pg_walfile_name(pg_current_wal_lsn()), 8)"

// observeServer records a new session's server, and warns if the timeline has changed. The WAL of a new primary may lack what
// the old one had confirmed, and then tokens go backwards.
func (st *store) observeServer(server, timeline string) {
	st.mu.Lock()
	was := st.timeline
	st.server, st.timeline = server, timeline
	st.mu.Unlock()
	if was == "" || was == timeline {
		return
	}
	ctx, cancel := context.WithTimeout(st.life, time.Second)
	defer cancel()
	_ = await.Err(ctx, func() error {
		st.o.Logger.Warn("lock: Postgres timeline changed (failover): if commits may have been lost, raise token_base above the highest token that the storage has seen",
			"was", was, "is", timeline)
		return nil
	})
}

// latestServer returns the serverID that the newest session saw.
func (st *store) latestServer() string {
	st.mu.Lock()
	defer st.mu.Unlock()
	return st.server
}
