package leasetable

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/storekit/errclass"
	"github.com/interlock-go/lock/internal/storekit/webroles"
)

const defaultTable = "interlock_lease"

type tableName struct{ schema, table string }

var tableNamePattern = regexp.MustCompile(`^(?:([A-Za-z_]\w{0,62})\.)?([A-Za-z_]\w{0,62})$`)

func parseTableName(name string) (tableName, error) {
	m := tableNamePattern.FindStringSubmatch(cmp.Or(name, defaultTable))
	if m == nil {
		return tableName{}, fmt.Errorf("%w: table name %.70q; use letters, digits and underscores, as in app.locks", driver.ErrInvalid, name)
	}
	return tableName{m[1], m[2]}, nil
}

// resolve folds a name as the database does without quotes, and adds the default schema.
func (d *Dialect) resolve(n tableName, schema string) tableName {
	if d == Postgres {
		return tableName{strings.ToLower(cmp.Or(n.schema, "public")), strings.ToLower(n.table)}
	}
	return tableName{cmp.Or(n.schema, schema), n.table}
}

func (d *Dialect) quoted(n tableName) string {
	quote := func(s string) string { return d.quote + strings.ReplaceAll(s, d.quote, d.quote+d.quote) + d.quote }
	if n.schema == "" {
		return quote(n.table)
	}
	return quote(n.schema) + "." + quote(n.table)
}

// createTable returns the statement that creates the table. If closed, it is safe on any server: see package webroles.
func (d *Dialect) createTable(n tableName, closed bool) string {
	statement := "CREATE TABLE IF NOT EXISTS " + d.quoted(n) + " (" + d.columns + ")"
	switch {
	case d == MySQL:
		return statement + " ENGINE=InnoDB ROW_FORMAT=DYNAMIC"
	case d == Postgres && closed:
		return webroles.CreateClosed(statement, d.quoted(n))
	}
	return statement
}

// Schema returns the statement that creates the table.
func (d *Dialect) Schema(table string) (string, error) {
	name, err := parseTableName(table)
	if err != nil {
		return "", err
	}
	return d.createTable(d.resolve(name, ""), true), nil
}

// checkTable reads the table's columns, and finds out whether it survives a crash.
func (t *table) checkTable(ctx context.Context) error {
	err := t.execWithRetry(ctx, "SELECT name, version, keep_until, record FROM "+t.quoted+" WHERE "+t.dialect.falseCondition())
	if err != nil || t.dialect.durability == "" {
		return err
	}
	causes, err := t.query(ctx, scanOne[string], t.dialect.durability, t.name.schema, t.name.table)
	if len(causes) > 0 {
		t.volatile = causes[0]
	}
	if err == nil && t.dialect == MySQL {
		t.keyedByName, err = t.holds(ctx, `count(*) > 0 FROM information_schema.statistics
			WHERE table_schema = ? AND table_name = ? AND index_name = 'PRIMARY' AND seq_in_index = 1 AND column_name = 'name'`, t.name.schema, t.name.table)
	}
	return err
}

// ensureTable tries CREATE only if the table is missing, since the user may lack that right.
func (t *table) ensureTable(ctx context.Context) error {
	if err := t.checkTable(ctx); !errors.Is(err, ErrNoTable) || t.pool.MustExist {
		return err
	}
	createErr := t.execWithRetry(ctx, t.dialect.createTable(t.name, t.hasWebRoles))
	if errclass.SQLState(createErr) == "3F000" { // there is no such schema
		_ = t.execWithRetry(ctx, t.createSchema()) // the next statement shows whether there is one now
		createErr = t.execWithRetry(ctx, t.dialect.createTable(t.name, t.hasWebRoles))
	}
	// If several processes create it at once, all but one may fail, and then find it.
	err := t.checkTable(ctx)
	if errors.Is(err, ErrNoTable) && createErr != nil && !errors.Is(createErr, lock.ErrRefused) {
		return createErr
	}
	return err
}

// checkRights runs each kind of write on no rows.
func (t *table) checkRights(ctx context.Context) error {
	for _, statement := range []string{
		"INSERT INTO %s (name, version, keep_until, record) SELECT name, version, keep_until, record FROM %[1]s WHERE 1 = 0",
		"UPDATE %s SET version = 0, keep_until = 0, record = '' WHERE 1 = 0",
		"DELETE FROM %s WHERE 1 = 0",
	} {
		if err := t.execWithRetry(ctx, fmt.Sprintf(statement, t.quoted)); err != nil {
			return err
		}
	}
	return nil
}

func (t *table) createSchema() string {
	return "CREATE SCHEMA IF NOT EXISTS " + t.dialect.quoted(tableName{table: t.name.schema})
}

// remedy returns the statements with which an administrator sets the table up.
func (t *table) remedy() string {
	statements := t.dialect.createTable(t.name, t.hasWebRoles) + ";"
	if t.dialect == Postgres && t.name.schema != "public" {
		schema := t.dialect.quoted(tableName{table: t.name.schema})
		statements = fmt.Sprintf("%s; GRANT USAGE ON SCHEMA %s TO %s; %s", t.createSchema(), schema, t.user, statements)
	}
	if t.dialect.grant != "" {
		statements += " " + fmt.Sprintf(t.dialect.grant, t.quoted, t.user) + ";"
	}
	return statements
}
