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

// A fencing token is the position (LSN) of a WAL record that the session writes after it has taken
// the lock. The next holder writes its record later, so its token is greater.

const (
	// emitLSN writes a WAL record and returns its LSN. The commit flushes it.
	emitLSN = "pg_logical_emit_message(true, 'interlock', set_config('synchronous_commit', 'local', true))::text"

	// emitToken also says whether the token must still reach a synchronous [standby].
	emitToken = emitLSN + " || CASE current_setting('synchronous_standby_names', true) WHEN '' THEN '' ELSE ' standby' END"

	// emitVerifiedLSN replaces emitLSN on Amazon Aurora, which is reported to return an unrelated
	// LSN at times. It accepts only an LSN between the insert positions before and after the call,
	// which is greater than every token verified earlier.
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

// parseToken parses the answer of a statement that took a lock: "t" if no token was requested, or
// else an LSN such as "16/B374D848", which becomes a positive token. standby reports whether the
// token must still be replicated to a synchronous standby.
func parseToken(answer string) (token int64, standby bool, err error) {
	if answer == "t" {
		return 0, false, nil
	}
	lsn, suffix, _ := strings.Cut(answer, " ")
	if lsn == badLSN {
		return 0, false, errBadLSN
	}
	highHex, lowHex, hasSlash := strings.Cut(lsn, "/")
	high, highErr := strconv.ParseUint(highHex, 16, 31) // 31 bits keep the token positive
	low, lowErr := strconv.ParseUint(lowHex, 16, 32)
	wellFormed := errors.Join(highErr, lowErr) == nil && hasSlash
	token = int64(high<<32 | low)
	if !wellFormed || token == 0 {
		return 0, false, fmt.Errorf("unexpected reply: invalid LSN %q", lsn)
	}
	return token, suffix != "", nil
}

// timeline is the SQL expression for the timeline of the WAL, in hexadecimal.
const timeline = "left(pg_walfile_name(pg_current_wal_lsn()), 8)"

// observeServer records a new session's server, and warns if the timeline has changed. The WAL of a
// new primary may lack records that the old primary had confirmed, and then tokens go backwards.
func (st *store) observeServer(server, timeline string) {
	st.mu.Lock()
	was := st.timeline
	st.server = server
	st.timeline = timeline
	st.mu.Unlock()
	if was == "" || was == timeline {
		return
	}
	st.warn("lock: Postgres timeline changed (failover): if commits may have been lost, raise token_base above the highest token that the storage has seen",
		"was", was, "is", timeline)
}

// observeToken records a granted token, and warns if it is the first of a new server and below an
// earlier one. It compares no other tokens, because concurrent grants arrive in any order.
func (st *store) observeToken(server string, token int64) {
	st.mu.Lock()
	defer st.mu.Unlock()
	st.highestToken = max(st.highestToken, token)
	firstOfNewServer := server == st.server && server != st.checkedServer
	if !firstOfNewServer {
		return
	}
	st.checkedServer = server
	if gap := st.highestToken - token; gap > 0 {
		st.bg.Go(func() { // the caller holds its session's mutex
			st.warn("lock: Postgres fencing tokens went backwards: raise token_base above the highest token that the storage has seen (see docs/production.md#raise-the-token-base)",
				"by", gap)
		})
	}
}

// warn logs a warning. It does not wait long for a Logger that hangs.
func (st *store) warn(message string, args ...any) {
	ctx, cancel := context.WithTimeout(st.life, time.Second)
	defer cancel()
	_ = await.Err(ctx, func() error {
		st.o.Logger.Warn(message, args...)
		return nil
	})
}

// latestServer returns the serverID that the newest session saw.
func (st *store) latestServer() string {
	st.mu.Lock()
	defer st.mu.Unlock()
	return st.server
}
