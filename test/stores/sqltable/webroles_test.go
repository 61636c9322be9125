package sqltest

import (
	"database/sql"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/fence"
	"github.com/interlock-go/lock/fence/pgxfence"
	"github.com/interlock-go/lock/internal/contract"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/storekit/checkup"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/sqltable"
)

// The server has Supabase's roles and default privileges.
func TestNewTables_Supabase_AreClosedAndDoctorFindsOlderOnes(t *testing.T) {
	t.Parallel()
	ctx, url := expect.Context(t), testserver.NeedPostgres(t, testserver.PostgresOptions{Own: true}).URL()
	tableURL := strings.Replace(url, "postgres://", "postgres+table://", 1)
	db, err := sql.Open("pgx", url)
	expect.OK(t, err)
	defer db.Close()
	pool, err := pgxpool.New(ctx, url)
	expect.OK(t, err)
	defer pool.Close()
	run := func(statement string) {
		t.Helper()
		_, err := db.ExecContext(ctx, statement)
		expect.OK(t, err)
	}
	holders := func(table string) (roles string) {
		t.Helper()
		expect.OK(t, db.QueryRowContext(ctx, `SELECT string_agg(r, ' ') FROM unnest('{anon,authenticated,worker}'::text[]) r
			WHERE has_table_privilege(r, $1, 'SELECT, INSERT, UPDATE, DELETE, TRUNCATE')`, table).Scan(&roles))
		return roles
	}
	remedies := func(url string) (all []string) {
		t.Helper()
		store, err := expect.Open(contract.WithReadOnly(ctx), url)
		expect.OK(t, err)
		defer store.Close()
		findings, err := store.(checkup.Patient).Checkup(ctx)
		expect.OK(t, err)
		for _, f := range findings {
			if _, revoke, ok := strings.Cut(f.Mend, "run: REVOKE"); ok && f.Grave {
				all = append(all, "REVOKE"+revoke)
			}
		}
		return all
	}
	run(`CREATE ROLE anon; CREATE ROLE authenticated; CREATE ROLE worker;
		ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT ALL ON TABLES TO anon, authenticated, worker;
		CREATE TABLE orders (resource text, token text, amount int)`)

	expect.OK(t, fence.Postgres.Migrate(ctx, db))
	expect.OK(t, pgxfence.Table("Billing_fence").Migrate(ctx, pool))
	run(fence.Postgres.Table("public.migrated_fence").Schema())
	l, err := lock.Open(ctx, tableURL)
	expect.OK(t, err)
	expect.OK(t, l.Close())
	schema, err := sqltable.Postgres.Schema(sqltable.Options{Table: "Order"})
	expect.OK(t, err)
	run(schema)
	tables := []string{"interlock_fence", "billing_fence", "migrated_fence", "interlock_lease", `"order"`}
	for _, table := range tables {
		if got := holders(table); got != "worker" {
			t.Errorf("%s is open to %q, want only the service's second role", table, got)
		}
	}
	if got := remedies(url); got != nil {
		t.Errorf("doctor advises %q for closed tables", got)
	}

	run("GRANT ALL ON " + strings.Join(tables[1:], ", ") + " TO anon, authenticated; GRANT SELECT ON interlock_fence TO PUBLIC")
	got := remedies(url)
	if ofTable := remedies(tableURL); len(got) != len(tables) || !slices.Equal(got, ofTable) {
		t.Errorf("doctor advises %q and %q, want one statement for each of %q", got, ofTable, tables)
	}
	run(strings.Join(got, ";"))
	if got := remedies(url); got != nil {
		t.Errorf("after its advice, doctor advises %q", got)
	}
}
