package sqltest

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/fence"
	"github.com/interlock-go/lock/fence/pgxfence"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/stores/memstore"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// writer fences the resource r, through either package.
type writer struct {
	migrate func() error
	write   func(ctx context.Context, token lock.Token, inside func()) error
}

func (w writer) raise(t *testing.T, token lock.Token) error {
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	return w.write(ctx, token, func() {})
}

func (w writer) refuses(t *testing.T, token lock.Token) {
	t.Helper()
	if err := w.raise(t, token); !errors.Is(err, fence.ErrStale) {
		t.Errorf("token %d: %v, want ErrStale", token, err)
	}
}

func connect(t *testing.T, driver, dsn string) *sql.DB {
	db, err := sql.Open(driver, dsn)
	must(t, err)
	t.Cleanup(func() { _ = db.Close() })
	return db
}

func exec(t *testing.T, db *sql.DB, statement string) {
	t.Helper()
	_, err := db.ExecContext(t.Context(), statement)
	must(t, err)
}

func sqlWriter(t *testing.T, d fence.SQL, db *sql.DB) writer {
	return writer{
		func() error { return d.Migrate(t.Context(), db) },
		func(ctx context.Context, token lock.Token, inside func()) error {
			return d.Write(ctx, db, "r", token, func(*sql.Tx) error { inside(); return nil })
		},
	}
}

// onPostgres runs a test with both packages, each on a new server.
func onPostgres(t *testing.T, settings []string, test func(t *testing.T, p *testserver.Postgres, open func(url string) writer)) {
	for _, client := range []string{"sql", "pgx"} {
		t.Run(client, func(t *testing.T) {
			t.Parallel()
			test(t, testserver.NeedPostgres(t, testserver.PostgresOptions{Own: true, Settings: settings}), func(url string) writer {
				if client == "sql" {
					return sqlWriter(t, fence.Postgres, connect(t, "pgx", url))
				}
				pool, err := pgxpool.New(t.Context(), url)
				must(t, err)
				t.Cleanup(pool.Close)
				return writer{
					func() error { return pgxfence.Migrate(t.Context(), pool) },
					func(ctx context.Context, token lock.Token, inside func()) error {
						return pgxfence.Write(ctx, pool, "r", token, func(pgx.Tx) error { inside(); return nil })
					},
				}
			})
		})
	}
}

func TestRolesWithOwnSchemas(t *testing.T) {
	t.Parallel()
	onPostgres(t, nil, func(t *testing.T, p *testserver.Postgres, open func(string) writer) {
		admin := connect(t, "pgx", p.URL())
		exec(t, admin, "CREATE ROLE api LOGIN; CREATE ROLE worker LOGIN; CREATE SCHEMA AUTHORIZATION api; CREATE SCHEMA AUTHORIZATION worker")
		as := func(role string) string { return "postgres://" + role + "@" + p.Addr() + "/postgres" }
		wantRefused := func(err error) {
			t.Helper()
			if !errors.Is(err, lock.ErrRefused) {
				t.Fatalf("beside another role's table: %v, want ErrRefused", err)
			}
		}
		api, worker := open(as("api")), open(as("worker"))
		must(t, api.migrate())
		wantRefused(worker.migrate())
		must(t, api.raise(t, 6))
		wantRefused(worker.raise(t, 5))

		// A second role has created its own table. Its owner's grant is no reason to trust it.
		exec(t, connect(t, "pgx", as("worker")), fence.Postgres.Schema()+`; INSERT INTO interlock_fence VALUES ('r', 8);
			GRANT USAGE ON SCHEMA worker TO api; GRANT ALL ON interlock_fence TO api`)
		wantRefused(api.raise(t, 7))
		must(t, sqlWriter(t, fence.Postgres.Table("api.interlock_fence"), connect(t, "pgx", as("api"))).raise(t, 7))

		exec(t, admin, "GRANT api TO worker")
		api.refuses(t, 7)
		must(t, api.raise(t, 9))
		sqlWriter(t, fence.Postgres.Table("worker.interlock_fence"), admin).refuses(t, 8)
		exec(t, admin, "REVOKE api FROM worker; UPDATE worker.interlock_fence SET token = 11")

		merge := strings.ReplaceAll(printed(t, "../../../fence/fence.go", `(?s)BEGIN;.*?COMMIT;`), "//", "")
		exec(t, admin, merge+"CREATE SCHEMA backup; CREATE TABLE backup.interlock_fence AS TABLE interlock_fence")
		api.refuses(t, 10)
		must(t, api.raise(t, 12))
		worker.refuses(t, 11)
	})
}

// The second service does what the error says.
func TestUnrelatedServices_Advice_StopsNeither(t *testing.T) {
	t.Parallel()
	p := testserver.NeedPostgres(t, testserver.PostgresOptions{Own: true})
	exec(t, connect(t, "pgx", p.URL()), `CREATE ROLE shop LOGIN; CREATE SCHEMA AUTHORIZATION shop;
		CREATE ROLE billing LOGIN; CREATE SCHEMA AUTHORIZATION billing; CREATE ROLE worker LOGIN`)
	as := func(role string) *sql.DB { return connect(t, "pgx", "postgres://"+role+"@"+p.Addr()+"/postgres") }
	shop := sqlWriter(t, fence.Postgres, as("shop"))
	must(t, shop.migrate())
	must(t, shop.raise(t, 6))

	refusal := fmt.Sprint(fence.Postgres.Migrate(t.Context(), as("billing")))
	advised := regexp.MustCompile(`Table\("(.*?)"\)`).FindStringSubmatch(refusal)
	if advised == nil {
		t.Fatalf("no advice in %q", refusal)
	}
	billing := sqlWriter(t, fence.Postgres.Table(advised[1]), as("billing"))
	must(t, billing.migrate())
	must(t, billing.raise(t, 1))
	must(t, shop.raise(t, 7))

	exec(t, as("shop"), "GRANT USAGE ON SCHEMA shop TO worker; GRANT SELECT, INSERT, UPDATE ON interlock_fence TO worker")
	worker := sqlWriter(t, fence.Postgres.Table("shop.interlock_fence"), as("worker"))
	must(t, worker.migrate())
	worker.refuses(t, 6)
	must(t, worker.raise(t, 8))
	shop.refuses(t, 7)
}

func TestTwoTables_EitherHasTheGreaterToken_IsStale(t *testing.T) {
	t.Parallel()
	onPostgres(t, nil, func(t *testing.T, p *testserver.Postgres, open func(string) writer) {
		admin, w := connect(t, "pgx", p.URL()), open(p.URL())
		must(t, w.migrate())
		exec(t, admin, "CREATE SCHEMA AUTHORIZATION postgres;"+fence.Postgres.Table("postgres.interlock_fence").Schema())
		for _, schema := range []string{"public", "postgres"} { // the older table, then the newer
			exec(t, admin, "TRUNCATE public.interlock_fence, postgres.interlock_fence; INSERT INTO "+schema+".interlock_fence VALUES ('r', 6)")
			w.refuses(t, 5)
		}
	})
}

func TestSchemaPerTenant(t *testing.T) {
	t.Parallel()
	onPostgres(t, nil, func(t *testing.T, p *testserver.Postgres, open func(string) writer) {
		exec(t, connect(t, "pgx", p.URL()), `CREATE SCHEMA a; CREATE SCHEMA "b-1"`)
		for i, schema := range []string{"a", "public", "b-1"} {
			tenant := open("postgres://postgres@" + p.Addr() + "/postgres?search_path=" + schema)
			must(t, tenant.migrate())
			must(t, tenant.raise(t, lock.Token(9-i)))
			tenant.refuses(t, lock.Token(8-i))
		}
	})
}

func TestTokenSurvivesCrashWithAsynchronousCommit(t *testing.T) {
	t.Parallel()
	onPostgres(t, []string{"synchronous_commit=off", "wal_writer_delay=10s"}, func(t *testing.T, p *testserver.Postgres, open func(string) writer) {
		w := open(p.URL())
		must(t, w.migrate())
		must(t, w.raise(t, 5))
		exec(t, connect(t, "pgx", p.URL()), "CHECKPOINT")
		must(t, w.raise(t, 6))
		must(t, p.Kill())
		must(t, p.Restart())
		open(p.URL()).refuses(t, 5)
	})
}

func TestStoppedWriterDoesNotBlockTheNext(t *testing.T) {
	t.Parallel()
	test := func(t *testing.T, w writer, token lock.Token) {
		must(t, w.migrate())
		locker, err := lock.New(memstore.New())
		must(t, err)
		defer locker.Close()
		h, err := locker.Acquire(expect.Context(t), "r", lock.TTL(3*time.Second))
		must(t, err)
		if w.write(h.Context(), token, func() { must(t, w.raise(t, token+1)) }) == nil {
			t.Error("the stopped writer committed after the next holder")
		}
		w.refuses(t, token)
	}
	onPostgres(t, nil, func(t *testing.T, p *testserver.Postgres, open func(string) writer) {
		test(t, open(p.URL()), 5)
		pooler, _, _ := strings.Cut(testserver.NeedPgBouncer(t, p, "transaction").URL(), "?")
		test(t, open(pooler+"?default_query_exec_mode=exec"), 7)
	})
	t.Run("MariaDB", func(t *testing.T) {
		t.Parallel()
		db := connect(t, "mysql", testserver.NeedMariaDB(t).DSN())
		test(t, sqlWriter(t, fence.MySQL, db), 5)
		var restored bool
		must(t, db.QueryRowContext(t.Context(), "SELECT @@SESSION.wait_timeout = @@GLOBAL.wait_timeout").Scan(&restored))
		if !restored {
			t.Error("a connection went back to the pool with the fence's wait_timeout")
		}
	})
}
