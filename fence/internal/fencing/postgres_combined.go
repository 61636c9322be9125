package fencing

import (
	"context"
	"strings"
	"sync"

	"github.com/interlock-go/lock"
)

// The advisory key depends on the table that postgresPrepare finds. To save a round trip,
// WriteShared assumes that it will find the same as last time, and the server verifies that.

// lastResolved has the only table that each Table.Name has last stood for, in any database.
var lastResolved sync.Map

// postgresCombined returns the reply of postgresTryShare, a space, and that of postgresPrepare.
// The first is empty, and nothing is locked, unless $6 is the only table and this is the
// transaction's first check. A name with a schema has no list of tables. OFFSET makes the server
// evaluate postgresPrepare once, and first.
var postgresCombined = `SELECT concat(CASE WHEN state->>'count' = '1' AND state->>'mayQueue' = 'true'
	AND ($8::name = '' OR state#>'{tables,1}' IS NULL AND state#>>'{tables,0,visible}' = 'true'
		AND concat(state#>>'{tables,0,schema}', '.', state#>>'{tables,0,name}') = $6::text)
	THEN (` + postgresTryShare + `) END, ' ', state)
FROM (SELECT (` + strings.NewReplacer("$1", "$7", "$2", "$8").Replace(postgresPrepare) + `)::jsonb AS state OFFSET 0) prepared`

// prepareAndShare is preparePostgres that may also run postgresTryShare.
func (t Table) prepareAndShare(ctx context.Context, tx Conn, resource string, token lock.Token) (tables []string, state postgresState, err error) {
	if paused.has(callKey{resource: resource}) {
		return nil, state, errPaused
	}
	if table, ok := lastResolved.Load(t.Name); ok {
		idle := t.IdleSeconds(ctx)
		row := newPostgresRow(table.(string), resource, int64(token), idle > 0)
		query, _ := row.shareQuery(postgresCombined, t.Name)
		var reply string
		if err := tx.Scan(ctx, &reply, query, row.resource, row.token, row.key, row.shown, row.goroutineKey, row.table, idle, t.unqualified()); err != nil {
			lastResolved.Delete(t.Name)
			return nil, state, err
		}
		tried, prepared, _ := strings.Cut(reply, " ")
		tables, state, err = t.parsePrepared(ctx, prepared)
		state.tried = tried
	} else {
		tables, state, err = t.preparePostgres(ctx, tx)
	}
	if len(tables) == 1 && state.mayShare && state.visible {
		lastResolved.Store(t.Name, tables[0])
	}
	return tables, state, err
}
