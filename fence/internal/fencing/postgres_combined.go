package fencing

import (
	"context"
	"errors"
	"strings"
	"sync"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/storekit/errclass"
)

// The advisory key depends on the table that postgresPrepare finds. To save a round trip, a
// combined check assumes that it will find the same as last time, and the server verifies that.

// lastResolved has the only table that each Table.Name has last stood for, in any database.
var lastResolved sync.Map

// postgresAsAssumed is true in a transaction's first check, if the role has all rights and the row
// is in its only table. A name with a schema has no list of tables.
const postgresAsAssumed = `state->>'count' = '1' AND state->>'mayQueue' = 'true'
	AND ($7::name = '' OR state#>'{tables,1}' IS NULL AND state#>>'{tables,0,visible}' = 'true'
		AND state#>>'{tables,0,name}' = $6::text::json->>'table')`

// postgresPrepareInTry runs once, and first, because of the try's OFFSET.
var postgresPrepareInTry = "(" + strings.NewReplacer("$1", "$5", "$2", "$7").Replace(postgresPrepare) + ")::jsonb"

var errCombined = errors.New("combined check failed")

// prepareAndTry is preparePostgres that may also try to lock the row.
func (t Table) prepareAndTry(ctx context.Context, tx Conn, mode Mode, resource string, token lock.Token) (tables []string, state postgresState, err error) {
	if mode.Shares() && paused.has(callKey{resource: resource}) {
		return nil, state, errPaused
	}
	idle := t.IdleSeconds(ctx)
	takesKey := mode.Shares() || idle > 0 // at every isolation level
	if table, ok := lastResolved.Load(t.Name); ok && takesKey {
		var result, prepared string
		if result, prepared, err = newPostgresRow(mode, table.(string), resource, token, idle).try(ctx, tx, &t); err != nil {
			if strings.HasPrefix(errclass.SQLState(err), "42") { // the class of a missing right or table
				err = errors.Join(errCombined, err)
			}
			lastResolved.Delete(t.Name)
			return nil, state, err
		}
		tables, state, err = t.parsePrepared(prepared)
		state.tried = result
	} else {
		tables, state, err = t.preparePostgres(ctx, tx)
	}
	visible := t.unqualified() == "" || (len(state.Tables) == 1 && state.Tables[0].Visible)
	if err == nil && visible && state.mayShare() {
		lastResolved.Store(t.Name, tables[0])
	}
	return tables, state, err
}
