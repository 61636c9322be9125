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
		", set_config('synchronous_commit', 'off', true) = '')" + read + " UNION ALL TABLE created", append(args, rand.Int64(), arg)
}

// updateBatch updates rows of Postgres in one commit. It waits for none of them, so two batches
// cannot deadlock. If it has missed some, the last SELECT finds those that it skipped: it sees the
// rows as they were before. Joins with the arrays would take the server almost twice as long.
func (t *table) updateBatch(ctx context.Context, updates []rowUpdate) error {
	const (
		ofRow     = "[array_position((SELECT names FROM c), name::text)]"
		unchanged = "version = (SELECT old FROM c)" + ofRow
		match     = "name = ANY ((SELECT names FROM c)::text[]) AND " + unchanged
	)
	statement := fmt.Sprintf(`WITH c (names, old) AS (SELECT %s, %s),
		updated AS (UPDATE %s SET version = ?, keep_until = %[2]s%[4]s, record = %[1]s%[4]s
			WHERE name = ANY (ARRAY(SELECT name FROM %[3]s WHERE %[5]s AND NOT %s FOR UPDATE SKIP LOCKED)) AND %s RETURNING name)
		SELECT name, true FROM updated UNION ALL
		SELECT name, false FROM %[3]s WHERE (SELECT count(*) FROM updated) < (SELECT cardinality(names) FROM c) AND %[5]s`,
		textArray, bigintArray, t.quoted, ofRow, match, t.readOnlyIf, unchanged+durableCommit)
	args := []any{
		arrayOfKeys(keysOf(updates)),
		arrayOf(updates, func(u rowUpdate) string { return strconv.FormatInt(u.old, 10) }),
		shareVersion(updates),
		arrayOf(updates, func(u rowUpdate) string { return strconv.FormatInt(u.KeepUntil.Unix(), 10) }),
		arrayOf(updates, func(u rowUpdate) string { return u.Data }),
	}
	type outcome struct {
		key     string
		updated bool
	}
	repeated := areRepeated(updates)
	rows, err := t.withConn(ctx, func(conn Conn) ([]outcome, error) {
		rows, err := t.queryOn(ctx, conn, func(row Scanner) (o outcome, err error) {
			err = row.Scan(&o.key, &o.updated)
			return o, err
		}, statement, args...)
		if err == nil && conn.TxStatus() == TxUnknown { // queryOn takes the statement for a read
			err = t.commit(ctx, conn, true)
		}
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
