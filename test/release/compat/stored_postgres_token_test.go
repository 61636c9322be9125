//go:build compat

package compat

import (
	"database/sql"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/interlock-go/lock"
	sqlfence "github.com/interlock-go/lock/fence"
	"github.com/interlock-go/lock/test/internal/catalog"
)

// postgresToken has the commit fence a write with a token of Postgres' advisory locks. Its result
// is that token, and the position of the lock server's WAL. From that position on, the fence must
// accept today's tokens.
var postgresToken = kind{
	"token",
	func(t *testing.T, r *recording) string {
		url, server := promotedStandby(t, r.server)
		token := r.run(t, "lock", url, lockName)
		r.run(t, "pgx", r.server.URL, lockName, token)
		return fmt.Sprint(token, " ", walPosition(t, server))
	},
	func(t *testing.T, d *catalog.Deployment, result string) {
		stored, position, _ := strings.Cut(result, " ")
		url, server := promotedStandby(t, d)
		for walPosition(t, server) < number(t, position) {
			query(t, server, "SELECT pg_logical_emit_message(false, 'test', ''), pg_switch_wal()")
		}
		before := walPosition(t, server)
		next := nextToken(t, openLocker(t, url))

		storage := catalog.ExecSQL(t, "pgx", d.URL)
		must(t, sqlfence.Postgres.Raise(bounded(t), storage, lockName, lock.Token(next)))
		caught(t, sqlfence.Postgres.Raise(bounded(t), storage, lockName, lock.Token(number(t, stored))), "stale")

		if lsn := next - documentedJump(t, server); lsn < before || lsn > walPosition(t, server) {
			t.Errorf("without the jump of docs/upgrading.md the token is %d, which is no LSN after %d", lsn, before)
		}
	},
}

// promotedStandby returns a server on the second timeline, so that each term of a token counts.
func promotedStandby(t *testing.T, d *catalog.Deployment) (url string, _ *sql.DB) {
	admin := d.Admin.(*catalog.Postgres)
	standby := admin.AddStandby(t, admin.Primary)
	must(t, standby.Promote(bounded(t)))
	return standby.URL(), catalog.ExecSQL(t, "pgx", standby.URL())
}

func walPosition(t *testing.T, server *sql.DB) int64 {
	return query(t, server, "SELECT (pg_current_wal_insert_lsn() - '0/0')::bigint")[0][0].(int64)
}

// documentedJump returns by how much the server's tokens exceed those of a commit that issues the LSN alone.
func documentedJump(t *testing.T, server *sql.DB) int64 {
	statement := regexp.MustCompile(`SELECT [^;]*server_version_num[^;]*;`).FindString(read(t, "../../../docs/upgrading.md"))
	if statement == "" {
		t.Fatal("docs/upgrading.md has no query for the jump of Postgres' tokens")
	}
	return query(t, server, statement)[0][0].(int64)
}
