package leasetable

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
)

// Postgres gets a batch as arrays, so that a connection prepares one statement for all sizes.
// They are sent as text, which every driver can do. The subquery hides their length from the
// planner, which would otherwise plan each call anew.
const (
	textArray   = "(SELECT ?::text::text[])"
	bigintArray = "(SELECT ?::text::bigint[])"
)

var escapeElement = strings.NewReplacer(`\`, `\\`, `"`, `\"`)

// arrayOf returns the text of an array with one element for each item.
func arrayOf[T any](items []T, element func(T) string) string {
	elements := make([]string, len(items))
	for i, item := range items {
		elements[i] = escapeElement.Replace(element(item))
	}
	return `{"` + strings.Join(elements, `","`) + `"}`
}

func arrayOfKeys(keys []string) string { return arrayOf(keys, func(key string) string { return key }) }

// postgresRead returns the statement of ReadOrCreate.
//
// New rows are inserted in order, so that two batches cannot deadlock. They are kept for an hour,
// rounded as package lease does. Their commit does not wait for the disk or a standby: the write
// that takes the lock does, and covers all commits before it.
func (t *table) postgresRead(keys, wanted []string) (string, []any) {
	match, args := "= ?", []any{keys[0]} // the statement for one key takes the server a third less time
	if len(keys) > 1 {
		match, args = "= ANY ("+textArray+"::text[])", []any{arrayOfKeys(keys)}
	}
	found := "WITH found AS (SELECT name, version, record, " + t.readOnlyIf + " AS read_only FROM (SELECT) one LEFT JOIN " + t.quoted + " ON name " + match + ")"
	read := " SELECT COALESCE(name, ''), COALESCE(version, 0), COALESCE(record, ''), " + t.dialect.now + ", read_only FROM found"
	if len(wanted) == 0 {
		return found + read, args
	}
	missing, arg := "?::text FROM found WHERE name IS NULL AND NOT read_only", wanted[0]
	if len(keys) > 1 {
		missing, arg = "key FROM unnest("+textArray+`) key WHERE NOT EXISTS (SELECT FROM found WHERE name = key)
			AND NOT (SELECT read_only FROM found LIMIT 1) ORDER BY key COLLATE "C"`, arrayOfKeys(wanted)
	}
	return found + ", created AS (INSERT INTO " + t.quoted + " (version, keep_until, record, name) SELECT ?::bigint, (" + t.dialect.now +
		" / 600000000 + 7) * 600, '', " + missing + " ON CONFLICT DO NOTHING RETURNING name, version, record, " + t.dialect.now +
		", set_config('synchronous_commit', 'off', true) = '')" + read + " UNION ALL SELECT * FROM created", append(args, rand.Int64(), arg)
}

// updateBatch updates rows of Postgres in one commit. It waits for none of them, so two batches
// cannot deadlock. The last SELECT finds the rows that were skipped: it sees them as they were before.
func (t *table) updateBatch(ctx context.Context, updates []rowUpdate) error {
	const match = "t.name = ANY (ARRAY(SELECT name FROM c)) AND t.name = c.name AND t.version = c.old" // ANY spares a join the whole index
	statement := fmt.Sprintf(`WITH c (next, keep_until, record, name, old) AS (SELECT * FROM unnest(%s, %[1]s, %s, %[2]s, %[1]s)),
		locked AS (SELECT c.* FROM %[3]s t, c WHERE %[6]s AND NOT %[4]s FOR UPDATE OF t SKIP LOCKED),
		updated AS (UPDATE %[3]s t SET version = c.next, keep_until = c.keep_until, record = c.record FROM locked c WHERE %[6]s%[5]s RETURNING t.name)
		SELECT name, true FROM updated UNION ALL SELECT c.name, false FROM %[3]s t, c
			WHERE t.name = ANY (ARRAY(SELECT name FROM c EXCEPT SELECT name FROM updated)) AND t.name = c.name AND t.version = c.old`,
		bigintArray, textArray, t.quoted, t.readOnlyIf, durableCommit, match)
	args := []any{
		arrayOf(updates, func(u rowUpdate) string { return strconv.FormatInt(u.next, 10) }),
		arrayOf(updates, func(u rowUpdate) string { return strconv.FormatInt(u.KeepUntil.Unix(), 10) }),
		arrayOf(updates, func(u rowUpdate) string { return u.Data }),
		arrayOfKeys(keysOf(updates)),
		arrayOf(updates, func(u rowUpdate) string { return strconv.FormatInt(u.old, 10) }),
	}
	type outcome struct {
		key     string
		updated bool
	}
	repeated := areRepeated(updates)
	rows, err := withConn(ctx, t, func(conn Conn) ([]outcome, error) {
		rows, err := queryOn(ctx, t, conn, func(row Scanner) (o outcome, err error) {
			err = row.Scan(&o.key, &o.updated)
			return o, err
		}, statement, args...)
		if err != nil {
			return nil, err
		}
		return rows, t.checkUpdate(ctx, conn, slices.ContainsFunc(rows, func(o outcome) bool { return o.updated }), repeated)
	})
	if err != nil {
		return err
	}
	for _, u := range updates {
		if slices.Contains(rows, outcome{u.Key, true}) {
			u.applied()
		} else if slices.Contains(rows, outcome{u.Key, false}) {
			t.locked.note(ctx, u, 0)
		}
	}
	return nil
}
