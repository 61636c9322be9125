//go:build compat

package compat

import (
	"database/sql"
	"fmt"
	"strings"
	"testing"
)

// sqlStorage is a database. Each line is a statement.
type sqlStorage struct {
	db *sql.DB
	// schema returns each table's name and CREATE statement.
	schema func(t *testing.T, db *sql.DB) [][]any
	// bytes is the format of a binary literal.
	bytes string
}

func query(t *testing.T, db *sql.DB, statement string) (all [][]any) {
	rows, err := db.QueryContext(bounded(t), statement)
	must(t, err)
	defer rows.Close()
	columns, err := rows.Columns()
	must(t, err)
	for rows.Next() {
		row, pointers := make([]any, len(columns)), make([]any, len(columns))
		for i := range row {
			pointers[i] = &row[i]
		}
		must(t, rows.Scan(pointers...))
		all = append(all, row)
	}
	must(t, rows.Err())
	return all
}

func sqliteSchema(t *testing.T, db *sql.DB) [][]any {
	return query(t, db, "SELECT name, sql FROM sqlite_master WHERE type = 'table' ORDER BY name")
}

func mysqlSchema(t *testing.T, db *sql.DB) (tables [][]any) {
	for _, name := range query(t, db, "SHOW TABLES") {
		tables = append(tables, query(t, db, fmt.Sprintf("SHOW CREATE TABLE %s", name[0]))...)
	}
	return tables
}

func postgresSchema(t *testing.T, db *sql.DB) [][]any {
	return query(t, db, `SELECT relname::text, format('CREATE TABLE %I (%s, %s)', relname,
		(SELECT string_agg(concat_ws(' ', attname, format_type(atttypid, atttypmod),
				(SELECT 'COLLATE ' || quote_ident(collname) FROM pg_collation WHERE oid = attcollation),
				CASE WHEN attnotnull THEN 'NOT NULL' END), ', ' ORDER BY attnum)
			FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0),
		(SELECT string_agg(pg_get_constraintdef(oid), ', ' ORDER BY contype) FROM pg_constraint WHERE conrelid = c.oid AND contype <> 'n'))
		FROM pg_class c WHERE relkind = 'r' AND relnamespace = 'public'::regnamespace ORDER BY 1`)
}

func (s sqlStorage) dump(t *testing.T) (lines []string) {
	for _, table := range s.schema(t, s.db) {
		lines = append(lines, strings.Join(strings.Fields(fmt.Sprintf("%s", table[1])), " "))
		for _, row := range query(t, s.db, fmt.Sprintf("SELECT * FROM %s ORDER BY 1", table[0])) { //nolint:unqueryvet // a dump has every column
			literals := make([]string, len(row))
			for i, value := range row {
				literals[i] = s.literal(t, value)
			}
			lines = append(lines, fmt.Sprintf("INSERT INTO %s VALUES (%s)", table[0], strings.Join(literals, ", ")))
		}
	}
	return lines
}

func (s sqlStorage) literal(t *testing.T, value any) string {
	form := "'%s'"
	switch value.(type) {
	case int64:
		return fmt.Sprint(value)
	case []byte:
		form = s.bytes
	}
	text := fmt.Sprintf("%s", value)
	if value == nil || strings.ContainsAny(text, "'\\\n") {
		t.Fatalf("cannot write %#v as a literal", value)
	}
	return fmt.Sprintf(form, text)
}

func (s sqlStorage) load(t *testing.T, lines []string) {
	for _, statement := range lines {
		_, err := s.db.ExecContext(bounded(t), statement)
		must(t, err)
	}
}
