package sqltest

import (
	"context"
	"database/sql"
	"errors"
	"io"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/fence"
	"github.com/interlock-go/lock/fence/pgxfence"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// stoppedReader calls a function in place of its first Read, as if its process stopped there.
type stoppedReader func()

func (stop stoppedReader) Read([]byte) (int, error) {
	stop()
	return 0, io.EOF
}

// stops has the ways in which a Postgres client can stop in the middle of a statement.
var stops = map[string]func(ctx context.Context, tx pgx.Tx, stop func()) error{
	"result": func(ctx context.Context, tx pgx.Tx, stop func()) error {
		rows, _ := tx.Query(ctx, "SELECT repeat('x', 100000) FROM generate_series(1, 1000)")
		rows.Next()
		stop()
		rows.Close()
		return rows.Err()
	},
	"copy": func(ctx context.Context, tx pgx.Tx, stop func()) error {
		_, err := tx.Conn().PgConn().CopyFrom(ctx, stoppedReader(stop), "COPY data FROM STDIN")
		return err
	},
	"pipeline": func(ctx context.Context, tx pgx.Tx, stop func()) error {
		p := tx.Conn().PgConn().StartPipeline(ctx)
		p.SendQueryParams("SELECT 1", nil, nil, nil, nil)
		if err := p.Flush(); err != nil {
			return err
		}
		stop()
		_ = p.Sync() // Close reports the outcome
		return p.Close()
	},
}

func TestRaise_PostgresWriterStoppedInAStatement(t *testing.T) {
	t.Parallel()
	p := testserver.NeedPostgres(t, testserver.PostgresOptions{Own: true, Settings: []string{"deadlock_timeout=100ms"}})
	exec(t, connect(t, "pgx", p.URL()), "CREATE ROLE app LOGIN; CREATE TABLE data (n int);"+fence.Postgres.Schema()+"; GRANT SELECT, INSERT, UPDATE ON data, interlock_fence TO app")
	url := "postgres://app@" + p.Addr() + "/postgres"
	pool, err := pgxpool.New(t.Context(), url)
	must(t, err)
	defer pool.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 25*time.Second) // less than the successor's idle timeout
	defer cancel()
	db := connect(t, "pgx", url)
	for name, statement := range stops {
		var next error
		err := pgxfence.Fence{}.IdleTimeout(2*time.Second).Write(ctx, pool, name, 5, func(tx pgx.Tx) error {
			return statement(ctx, tx, func() { next = fence.Postgres.Raise(ctx, db, name, 6) })
		})
		if next != nil || err == nil {
			t.Fatalf("%s: the next holder got %v and the stopped one %v, want only the second to fail", name, next, err)
		}
	}
	impatient := connect(t, "pgx", url+"?lock_timeout=1500")
	must(t, pgxfence.Fence{}.IdleTimeout(2*time.Second).Write(ctx, pool, "newest", 5, func(tx pgx.Tx) error {
		return stops["copy"](ctx, tx, func() {
			for _, token := range []lock.Token{4, 5, 4} { // the last two find it silent
				if err := fence.Postgres.Raise(ctx, impatient, "newest", token); err == nil || !strings.Contains(err.Error(), "lock timeout") {
					t.Errorf("token %d beside token 5: %v, want it to wait for its lock_timeout", token, err)
				}
			}
		})
	}))
	must(t, pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
		for i := range 40 {
			must(t, pgxfence.Check(ctx, tx, strings.Repeat("r", i+1), 1))
		}
		var locks int
		must(t, tx.QueryRow(ctx, "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory'").Scan(&locks))
		if locks != 33 { // two for each of 16, and one for the idle timeout
			t.Errorf("40 resources take %d advisory locks, want 33", locks)
		}
		return nil
	}))
}

func TestRaise_MariaDBWriterStoppedInAStatement(t *testing.T) {
	t.Parallel()
	db, d := connect(t, "mysql", testserver.NeedMariaDB(t).DSN()), fence.MySQL.IdleTimeout(2*time.Second)
	must(t, d.Migrate(t.Context(), db))
	exec(t, db, "CREATE TABLE data (n int)")
	for name, statement := range map[string]func(tx *sql.Tx, stop func()) error{
		"result": func(tx *sql.Tx, stop func()) error {
			rows, err := tx.QueryContext(t.Context(), "SELECT REPEAT('x', 100000) FROM seq_1_to_1000")
			must(t, err)
			defer rows.Close()
			stop()
			return rows.Err()
		},
		"load": func(tx *sql.Tx, stop func()) error {
			mysql.RegisterReaderHandler("stopped", func() io.Reader { return stoppedReader(stop) })
			defer mysql.DeregisterReaderHandler("stopped")
			_, err := tx.ExecContext(t.Context(), "LOAD DATA LOCAL INFILE 'Reader::stopped' INTO TABLE data")
			return err
		},
	} {
		ctx, cancel := context.WithTimeout(t.Context(), 25*time.Second) // less than the server's own timeouts
		var next error
		err := d.Write(t.Context(), db, name, 5, func(tx *sql.Tx) error {
			return statement(tx, func() { next = d.Raise(ctx, db, name, 6) })
		})
		if cancel(); next != nil || err == nil {
			t.Errorf("%s: the next holder got %v and the stopped one %v, want only the second to fail", name, next, err)
		}
	}
}

// stoppingTx stops for good after its wait for the resource.
type stoppingTx struct{ *sql.Tx }

func (tx stoppingTx) ExecContext(ctx context.Context, statement string, args ...any) (sql.Result, error) {
	result, err := tx.Tx.ExecContext(ctx, statement, args...)
	if strings.HasPrefix(statement, "DO ") {
		<-ctx.Done()
	}
	return result, err
}

func TestWriteShared_StoppedWritersQueuedBehindRaise_EndsThem(t *testing.T) {
	t.Parallel()
	s, _ := sharedPostgres(t)
	db, successor := connect(t, s.driver, s.dsn), s.open(t, 1, time.Hour)
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	must(t, successor["Write"](ctx, "r", 6, func(openTx) error {
		for range 16 { // in turn, they would outlast ctx
			tx, err := db.BeginTx(ctx, nil)
			must(t, err)
			wg.Go(func() {
				if s.dialect.IdleTimeout(3*time.Second).CheckTx(ctx, stoppingTx{tx}, "r", 5) == nil {
					t.Error("5 passed after 6")
				}
			})
		}
		s.awaitWaiters(t, 16)
		return nil
	}))
	must(t, successor["WriteShared"](ctx, "r", 6, writeNothing))
}

// With tokens this large, the advisory locks of other resources often read as lower ones.
func TestCheck_EqualOrHigherTokenWaits_IsNotEnded(t *testing.T) {
	t.Parallel()
	const token = lock.Token(1 << 62)
	s, p := sharedPostgres(t)
	ctx := expect.Context(t)
	impatient, result := connect(t, s.driver, "postgres://postgres@"+p.Addr()+"/postgres?lock_timeout=1500"), make(chan error, 1)
	must(t, s.open(t, 1, time.Hour)["Check"](ctx, "r", token, func(openTx) error {
		tx := beginSnapshot(t, s.admin)
		d := s.dialect.IdleTimeout(2 * time.Second)
		for i := range 15 {
			must(t, d.Check(ctx, tx, strings.Repeat("x", i+1), token))
		}
		go func() { result <- errors.Join(d.Check(ctx, tx, "r", token), tx.Commit()) }()
		s.awaitWaiters(t, 1)
		for _, rival := range []lock.Token{token - 1, token, token - 1} { // the last two find it silent
			if err := s.dialect.Raise(ctx, impatient, "r", rival); err == nil || !strings.Contains(err.Error(), "lock timeout") {
				t.Errorf("token %d: %v, want it to wait for its lock_timeout", rival, err)
			}
		}
		return nil
	}))
	must(t, <-result)
}
