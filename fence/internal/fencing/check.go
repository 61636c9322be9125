package fencing

import (
	"context"
	"fmt"
	"slices"

	"github.com/interlock-go/lock"
)

// Stale is a resource whose stored token is greater than the presented one. It converts to
// fence.StaleError.
type Stale struct {
	Resource  string
	Presented lock.Token
	Highest   lock.Token
}

// checker checks resources in a transaction that has been prepared.
type checker struct {
	Table
	tx     Conn
	mode   Mode
	tables []string
	state  postgresState // for the next resource
}

// Check locks the rows of rs in order, until the transaction tx finishes. Unless mode is Shared, it
// also raises the stored tokens. The caller may write only if both results are nil.
func (t Table) Check(ctx context.Context, tx Conn, mode Mode, rs Resources) (stale *Stale, err error) {
	c := checker{Table: t, tx: tx, mode: mode &^ combined}
	if mode&combined != 0 && len(rs) == 1 {
		c.tables, c.state, err = t.prepareAndTry(ctx, tx, mode, rs[0].Name, rs[0].Token)
	} else {
		c.tables, c.state, err = t.prepare(ctx, tx)
	}
	if err != nil {
		return nil, rs.Wrap(err)
	}
	for batch := range slices.Chunk(rs, maxBatch) {
		passed, err := c.tryBatch(ctx, batch)
		if err != nil {
			return nil, rs.Wrap(t.explain(err))
		}
		if passed {
			c.state = c.state.after(len(batch))
			continue
		}
		for _, r := range batch {
			highest, err := c.checkOne(ctx, r.Name, r.Token)
			if highest > r.Token {
				return &Stale{r.Name, r.Token, highest}, nil
			}
			if err != nil {
				return nil, err
			}
			c.state = c.state.after(1)
		}
	}
	return nil, nil //nolint:nilnil // no token is stale
}

// checkOne checks a resource in every table that stores its token. It returns the given token, or a
// greater stored token. It fails if a stored token remains lower than the given token, because an
// earlier holder could then still write.
func (c checker) checkOne(ctx context.Context, resource string, token lock.Token) (highest lock.Token, err error) {
	highest = token
	for _, table := range c.tables {
		var seen int64
		switch c.Dialect {
		case &Postgres:
			seen, err = c.state.check(ctx, c.tx, newPostgresRow(c.mode, table, resource, token, c.IdleSeconds(ctx)))
		case &MySQL:
			seen, err = checkMySQL(ctx, c.tx.(MySQLConn), c.mode, table, resource, token)
		default: // SQLite, which allows one writer at a time
			seen, err = c.Dialect.For(table).raise(ctx, c.tx, []byte(resource), int64(token))
		}
		if err != nil {
			return 0, fmt.Errorf("fence %q: %w", resource, c.explain(err))
		}
		if seen < int64(token) && c.mode == Shared {
			return highest, fmt.Errorf("fence %q: %w", resource, errNotRaised)
		}
		if seen < int64(token) { // MySQL clips a value that does not fit its column
			return 0, fmt.Errorf("fence %q: %s stored token %d as %d; the column must be a 64-bit integer", resource, table, token, seen)
		}
		highest = max(highest, lock.Token(seen))
	}
	return highest, nil
}
