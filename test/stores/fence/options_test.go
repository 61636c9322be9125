package sqltest

import (
	"database/sql"
	"errors"
	"math"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/interlock-go/lock/fence"
	"github.com/interlock-go/lock/fence/pgxfence"
	"github.com/interlock-go/lock/internal/harness/testserver"
)

func wrappedTransaction(t *testing.T, d *database) {
	ctx := t.Context()
	must(t, d.in(ctx, sql.LevelDefault, func(tx *sql.Tx) error { return d.CheckTx(ctx, struct{ *sql.Tx }{tx}, "r", 6) }))
	if err := d.check(ctx, "r", 5); !errors.Is(err, fence.ErrStale) {
		t.Errorf("5 after 6: %v", err)
	}
}

func TestTableAndIdleTimeout(t *testing.T) {
	p, ctx := testserver.NeedPostgres(t, testserver.PostgresOptions{Own: true}), t.Context()
	conn, err := pgx.Connect(ctx, p.URL())
	must(t, err)
	defer conn.Close(ctx)
	f := pgxfence.Table("Tokens")
	must(t, f.Migrate(ctx, conn))
	const setting = "idle_in_transaction_session_timeout"
	for _, test := range []struct {
		fence         pgxfence.Fence
		session, want string
	}{
		{f, "0", "30s"},
		{f, "1d", "30s"},
		{f, "20500ms", "20500ms"},
		{f.IdleTimeout(0), "0", "0"},
		{f.IdleTimeout(time.Minute + 1), "5min", "61s"},
		{f.IdleTimeout(math.MaxInt64), "0", "2147483s"},
	} {
		_, err := conn.Exec(ctx, "SET "+setting+" = '"+test.session+"'")
		must(t, err)
		var inside, after string
		must(t, test.fence.Write(ctx, conn, "r", 6, func(tx pgx.Tx) error { return tx.QueryRow(ctx, "SHOW "+setting).Scan(&inside) }))
		must(t, conn.QueryRow(ctx, "SHOW "+setting).Scan(&after))
		if inside != test.want || after != test.session {
			t.Errorf("%s in the transaction and %s after it, want %s and %s", inside, after, test.want, test.session)
		}
	}
	sqlWriter(t, fence.Postgres.Table("public.tokens"), connect(t, "pgx", p.URL())).refuses(t, 5)
}
