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
// combined check assumes the same table as last time, and the server verifies that.

// lastResolved maps each Table.Name to the single table to which it last resolved, in any database.
var lastResolved sync.Map

// postgresAsAssumed is true in a transaction's first check, if the role has all rights and the row
// is in its only table. A name with a schema has no list of tables.
const postgresAsAssumed = `state->>'count' = '1' AND state->>'mayQueue' = 'true'
	AND ($7::name = '' OR state#>'{tables,1}' IS NULL AND state#>>'{tables,0,visible}' = 'true'
		AND state#>>'{tables,0,name}' = $6::text::json->>'table')`

// postgresPrepareInTry runs once, and first, because of the try's OFFSET.
var postgresPrepareInTry = "(" + strings.NewReplacer("$1", "$5", "$2", "$7").Replace(postgresPrepare) + ")::jsonb"

// errCombined makes Call.Run retry with separate statements.
var errCombined = errors.New("combined check failed")

// prepareAndTry is preparePostgres that also tries to lock the row, if the table is known from an
// earlier check. Unless the server confirms postgresAsAssumed, no row is locked and state.tried is
// notTried.
func (t Table) prepareAndTry(ctx context.Context, tx Conn, mode Mode, resource string, token lock.Token) (tables []string, state postgresState, err error) {
	if mode.Shares() && paused.has(callKey{resource: resource}) {
		return nil, state, errPaused
	}
	idle := t.IdleSeconds(ctx)
	takesKey := mode.Shares() || idle > 0 // at every isolation level
	if table, ok := lastResolved.Load(t.Name); ok && takesKey {
		var result, prepared string
		row := newPostgresRow(mode, table.(string), resource, token, idle)
		result, prepared, err = row.try(ctx, tx, &t)
		if err != nil {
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
	oneVisibleTable := len(state.Tables) == 1 && state.Tables[0].Visible
	unambiguous := t.unqualified() == "" || oneVisibleTable
	if err == nil && unambiguous && state.mayShare() {
		lastResolved.Store(t.Name, tables[0])
	}
	return tables, state, err
}
