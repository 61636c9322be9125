package postgres

import (
	"context"
	"strconv"
	"strings"

	"github.com/interlock-go/lock/driver"
)

// holderIDsSQL returns a query for the liveness keys of the sessions that hold a lock, in one row.
// Unlike a process id, such a key is not passed on to a pooler's next client.
func holderIDsSQL(key string) string {
	return `SELECT array_to_string(ARRAY(
		SELECT to_hex(min(classid::bigint << 31 | objid::bigint) FILTER (WHERE objsubid = 2 AND mode = 'ExclusiveLock'))
		FROM pg_lock_status() l WHERE locktype = 'advisory' AND granted AND database = ` + thisDatabase + `
		GROUP BY pid HAVING bool_or(` + matchesKey(key) + `)), ' ')`
}

var holderIDs = &statement{"il_holder_ids", holderIDsSQL("$2") + sessionGuard}

// inspectIDs is Inspect for a caller that only counts holders.
func (st *store) inspectIDs(ctx context.Context, key int64) (all []driver.Entry, err error) {
	ids, err := st.readHolderIDs(ctx, strconv.FormatInt(key, 10))
	for id := range strings.FieldsSeq(ids) {
		all = append(all, driver.Entry{ID: id})
	}
	return all, st.doubt(err)
}

// readHolderIDs prefers a session, since the server may allow no further connection.
func (st *store) readHolderIDs(ctx context.Context, key string) (string, error) {
	if s := st.pool.forQuery(); s != nil {
		defer st.pool.leave(s)
		return s.value(ctx, holderIDs, key)
	}
	rows, err := st.read(ctx, holderIDsSQL("$1"), key)
	if err != nil {
		return "", err
	}
	return rows[0][0], nil
}
