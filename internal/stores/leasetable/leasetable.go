// Package leasetable keeps the records of package lease in a SQL table. Every statement
// is a transaction of its own and leaves no session state, so any pooler will do.
//
// Packages sqltable, postgres and mysql give it connections, as a [Source].
package leasetable

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/contract"
	"github.com/interlock-go/lock/internal/stores/lease"
)

// Options are the settings of the store.
type Options struct {
	// Table has the locks: "interlock_lease" if empty. It may name a schema, as in
	// "app.locks". The default schema is public on Postgres, whatever search_path says, and
	// the connection's database on MySQL.
	Table string

	// Prefix separates Lockers: they exclude each other only under the same Prefix.
	// "interlock" if empty; at most 128 bytes.
	Prefix string
}

// ReadURL reads the store's URL parameters. It records mistakes in u.
func ReadURL(u *driver.URL) Options {
	o := Options{Table: u.Str("table", ""), Prefix: u.Str("prefix", "")}
	if _, err := parseTableName(o.Table); err != nil {
		u.Mistake(`parameter "table": use letters, digits and underscores, as in app.locks`)
	}
	if lease.CheckPrefix(o.Prefix) != nil {
		u.Mistake(`parameter "prefix" is longer than %d bytes`, lease.MaxPrefixLen)
	}
	return o
}

// Store is the lease store on a table, with its checks for "interlock doctor".
type Store struct {
	*lease.Store
	table   *table
	prefix  string
	holders *holders // nil without Source.Watch
}

var (
	_ contract.Pipelined = (*Store)(nil)
	_ contract.Limited   = (*Store)(nil)
)

// Open checks the server, and creates the table if it is missing. It owns source, and closes
// it after an error.
func Open(ctx context.Context, source Source, d *Dialect, o Options) (driver.Store, error) {
	t := &table{pool: newPool(source), dialect: d}
	if err := errors.Join(lease.CheckPrefix(o.Prefix), t.open(ctx, o.Table)); err != nil {
		return nil, errors.Join(err, t.Close())
	}
	g := driver.Guarantees{Backend: d.backend, Fencing: driver.FencingDurable, MinTTL: time.Second, Survives: driver.FaultRestart}
	if t.volatile != "" {
		g.Fencing, g.Survives = driver.FencingVolatile, 0
	}
	t.opened.Store(true)
	config := lease.Config{
		Traits: driver.Traits{Guarantees: g, Slack: 5 * time.Millisecond, Calls: d.calls},
		Prefix: o.Prefix, Location: strings.ToLower(t.name.schema + "." + t.name.table), // some servers ignore case
		Resolution: d.resolution, Batch: maxBatch, RenewBatch: maxBatch, RenewCalls: d.maxCalls,
		Patches: d != SQLite, // which has no round trip
	}
	if !t.batches && d == MySQL { // the server lets concurrent commits share a flush
		config.Traits.Calls, config.Batch, config.Parallel = 32, 1, 4
	}
	s := &Store{table: t, prefix: o.Prefix, Store: lease.New(t, config)}
	if source.Watch != nil {
		s.holders = &holders{byID: make(map[string]holder)}
		go source.Watch(t.pool.life, s)
	}
	return s, nil
}

// MaxCalls returns how many calls may be under way when the round trip is long. Each needs a connection.
func (s *Store) MaxCalls(string) int { return max(s.table.dialect.maxCalls, s.Traits().Calls) }

func (t *table) open(ctx context.Context, name string) (err error) {
	if t.name, err = parseTableName(name); err != nil {
		return err
	}
	if err := t.connect(ctx); err != nil {
		return err
	}
	if err := t.checkServer(ctx); err != nil {
		return err
	}
	if contract.IsReadOnly(ctx) {
		t.readOnlyIf = t.dialect.falseCondition() // a replica may be inspected
		err := t.checkTable(ctx)
		if t.missing = errors.Is(err, ErrNoTable); t.missing && !t.pool.MustExist {
			return nil
		}
		return err
	}
	if t.readOnly {
		return fmt.Errorf("%w: %v", driver.ErrUnsupported, errReadOnly)
	}
	if err := t.ensureTable(ctx); err != nil {
		return err
	}
	if err := t.checkRights(ctx); err != nil {
		return err
	}
	if t.batches, err = t.canBatch(ctx); err != nil {
		return err
	}
	check := t.checkWritable
	t.pool.check.Store(&check)
	return nil
}

// connect makes the first connection, whose error may be a mistake in the URL.
func (t *table) connect(ctx context.Context) error {
	m, err := t.pool.get(ctx)
	switch {
	case err == nil:
		t.pool.put(m)
		return nil
	case t.pool.OpenError != nil:
		return t.pool.OpenError(err)
	}
	return t.classifyError(err)
}
