//go:build unix

package sqltest

import (
	"bytes"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/interlock-go/lock/fence"
	"github.com/interlock-go/lock/fence/pgxfence"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// committers returns a fenced write for each client. It runs a statement, and then calls beforeCommit.
func committers(t *testing.T, url string) map[string]func(ctx context.Context, statement string, beforeCommit func()) error {
	pool, err := pgxpool.New(t.Context(), url)
	must(t, err)
	t.Cleanup(pool.Close)
	all := map[string]func(context.Context, string, func()) error{
		"pgxfence": func(ctx context.Context, statement string, beforeCommit func()) error {
			return pgxfence.Write(ctx, pool, "r", 1, func(tx pgx.Tx) error {
				defer beforeCommit()
				_, err := tx.Exec(ctx, statement)
				return err
			})
		},
	}
	for _, driver := range []string{"pgx", "postgres", "pg"} {
		db := connect(t, driver, url)
		all[driver] = func(ctx context.Context, statement string, beforeCommit func()) error {
			return fence.Postgres.Write(ctx, db, "r", 1, func(tx *sql.Tx) error {
				defer beforeCommit()
				_, err := tx.ExecContext(ctx, statement)
				return err
			})
		}
	}
	return all
}

// hangUpAtCommit returns the port of a relay to a server. After a COMMIT, it closes the connection
// instead of passing the answer on.
func hangUpAtCommit(t *testing.T, addr string) (port int) {
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	must(t, err)
	t.Cleanup(func() { listener.Close() })
	relay := func(client net.Conn) {
		defer client.Close()
		server, err := new(net.Dialer).DialContext(t.Context(), "tcp", addr)
		if err != nil {
			return
		}
		var committing atomic.Bool
		go func() {
			defer server.Close()
			_, _ = io.Copy(writerFunc(func(p []byte) (int, error) {
				committing.Store(bytes.HasSuffix(bytes.ToLower(p), []byte("commit\x00")))
				return server.Write(p)
			}), client)
		}()
		_, _ = io.Copy(writerFunc(func(p []byte) (int, error) {
			if committing.Load() {
				return 0, io.ErrClosedPipe
			}
			return client.Write(p)
		}), server)
	}
	go func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			go relay(client)
		}
	}()
	return listener.Addr().(*net.TCPAddr).Port
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(p []byte) (int, error) { return f(p) }

func TestWrite_PoolerLosesTheAnswerToCommit_IsUnconfirmed(t *testing.T) {
	t.Parallel()
	server := testserver.NeedPostgres(t, testserver.PostgresOptions{Own: true})
	admin := connect(t, "pgx", server.URL())
	must(t, fence.Postgres.Migrate(expect.Context(t), admin))
	exec(t, admin, "CREATE TABLE sales (client text)")
	pgpool := testserver.NeedPgpool(t, []*testserver.Postgres{server},
		fmt.Sprint("backend_port0 = ", hangUpAtCommit(t, server.Addr())), "failover_on_backend_error = off")
	for client, write := range committers(t, "postgres://postgres@"+pgpool.Addr()+"/postgres?sslmode=disable") {
		err := write(expect.Context(t), "INSERT INTO sales VALUES ('"+client+"')", func() {})
		var sales int
		must(t, admin.QueryRowContext(expect.Context(t), "SELECT count(*) FROM sales WHERE client = $1", client).Scan(&sales))
		if sales != 1 || !errors.Is(err, fence.ErrUnconfirmed) {
			t.Errorf("%s: got %d sales and %v, want 1 and ErrUnconfirmed", client, sales, err)
		}
	}
}

func TestWrite_ErrorAtCommit_IsUnconfirmedUnlessItProvesARollback(t *testing.T) {
	t.Parallel()
	server := testserver.NeedPostgres(t, testserver.PostgresOptions{Own: true})
	admin := connect(t, "pgx", server.URL())
	must(t, fence.Postgres.Migrate(expect.Context(t), admin))
	exec(t, admin, `CREATE TABLE failures (state text);
		CREATE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'refused' USING ERRCODE = NEW.state; END $$;
		CREATE CONSTRAINT TRIGGER at_commit AFTER INSERT ON failures INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION fail()`)
	for client, write := range committers(t, server.URL()) {
		for states, want := range map[string]bool{
			"40001 40P01 23503 23505 23514 23P01 55P03 P0001 22012":       false,
			"XX000 08006 08P01 57P01 57014 58000 53100 40003 25P03 ZZ999": true,
		} {
			for state := range strings.FieldsSeq(states) {
				err := write(expect.Context(t), "INSERT INTO failures VALUES ('"+state+"')", func() {})
				if err == nil || errors.Is(err, fence.ErrUnconfirmed) != want {
					t.Errorf("%s, %s: got %v, want ErrUnconfirmed: %v", client, state, err, want)
				}
			}
		}
	}
	err := committers(t, server.URL())["pgxfence"](expect.Context(t), "SET LOCAL idle_in_transaction_session_timeout = 20", func() {
		expect.Within(t, time.Minute, "the end of the idle transaction", func() (ended bool) {
			must(t, admin.QueryRowContext(t.Context(), "SELECT count(*) = 0 FROM pg_stat_activity WHERE state = 'idle in transaction'").Scan(&ended))
			return ended
		})
	})
	if err == nil || errors.Is(err, fence.ErrUnconfirmed) {
		t.Errorf("after the idle timeout: got %v, want only the server's error", err)
	}
}

func TestWrite_NoTableOnTranslatedMySQL_NamesTheRemedy(t *testing.T) {
	t.Parallel()
	db := connect(t, "mysql", testserver.NeedMariaDB(t).DSN()+"?lc_messages=%27ru_RU%27")
	if err := fence.MySQL.Table("missing").Raise(expect.Context(t), db, "r", 1); err == nil || !strings.Contains(err.Error(), "Migrate") {
		t.Errorf("got %v, want the remedy", err)
	}
}
