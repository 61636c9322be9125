package postgres

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/postgres/internal/pgserver"
	"github.com/interlock-go/lock/postgres/internal/pgsession"
)

// The functions come from the statements, so one that the preflight omits fails this test.
func TestOpenNamesRevokedFunctions(t *testing.T) {
	t.Parallel()
	s := own(t)
	admin, url := poolOf(t, s.URL()), strings.Replace(s.URL(), "postgres@", "app@", 1)
	execAll(t, admin, "CREATE ROLE app LOGIN")
	texts := []string{"pg_walfile_name(pg_current_wal_lsn())", findBackend, pgserver.TerminateSQL(1)}
	for _, st := range []*pgsession.Statement{holders, holderIDs, reserveEntries, becomeFirst, exclusiveMode.block, sharedMode.block, sharedMode.take, takeFenced} {
		texts = append(texts, fmt.Sprint(st))
	}
	for _, op := range opStatements[:opTryVerified] {
		texts = append(texts, fmt.Sprint(op.many))
	}
	rows, err := admin.Query(t.Context(), "SELECT string_agg(oid::regprocedure::text, ', ') FROM pg_proc WHERE proname = ANY ($1) GROUP BY proname",
		regexp.MustCompile(`pg_\w+`).FindAllString(strings.Join(texts, " "), -1))
	must(t, err)
	functions, err := pgx.CollectRows(rows, pgx.RowTo[string])
	must(t, err)
	for _, overloads := range functions {
		execAll(t, admin, "REVOKE EXECUTE ON FUNCTION "+overloads+" FROM PUBLIC")
		switch name, _, _ := strings.Cut(overloads, "("); name {
		case "pg_logical_emit_message", "pg_current_wal_lsn", "pg_walfile_name", "pg_terminate_backend":
			st := storeOn(t, url, Options{})
			must(t, expect.Take(t, st, "n").Free(t.Context()))
			findings, err := st.Checkup(t.Context())
			must(t, err)
			if tokens := st.Traits().Fencing != lock.FencingNone; tokens != (name == "pg_terminate_backend") || !strings.Contains(fmt.Sprint(findings), name) {
				t.Errorf("without %s: tokens: %v; findings: %v", name, tokens, findings)
			}
		default:
			wantOpenError(t, url, lock.ErrRefused, name)
		}
		execAll(t, admin, "GRANT EXECUTE ON FUNCTION "+overloads+" TO PUBLIC")
	}
}

func TestLookAlikesAreRefused(t *testing.T) {
	t.Parallel()
	for body, cause := range map[string]string{"NULL": "shows no lock", "RAISE 'not implemented' USING ERRCODE = '0A000'": "not implemented"} {
		url := databaseFor(t).URL()
		execAll(t, poolOf(t, url), "CREATE FUNCTION public.pg_advisory_lock(int, int) RETURNS void LANGUAGE plpgsql AS $$ BEGIN "+body+"; END $$")
		wantOpenError(t, url+"&search_path=public,pg_catalog", lock.ErrUnsupported, cause)
	}
}

// A stock server with Neon's settings; an ordinary standby plays the safekeepers.
func TestNeonSettingsGiveDurableTokens(t *testing.T) {
	t.Parallel()
	s := own(t, "fsync=off", "synchronous_standby_names=walproposer")
	l := openURL(t, s.URL())
	if got := l.Guarantees().Fencing; got != lock.FencingDurable {
		t.Errorf("fencing is %v, want durable", got)
	}
	if _, err := l.TryAcquire(t.Context(), "n", lock.WithToken(), lock.TTL(10*time.Second)); !errors.Is(err, lock.ErrUnavailable) {
		t.Errorf("token without walproposer: got %v, want ErrUnavailable", err)
	}
	testserver.NeedPostgres(t, testserver.PostgresOptions{StandbyOf: s, Settings: []string{"cluster_name=walproposer"}})
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	_, err := l.Acquire(ctx, "n", lock.WithToken())
	must(t, err)
}

// A stock server with functions that imitate Aurora's reported behaviour.
func TestUnrelatedLSNIsNoToken(t *testing.T) {
	t.Parallel()
	url := databaseFor(t).URL() + "&search_path=public,pg_catalog"
	admin := poolOf(t, url)
	execAll(t, admin, "CREATE FUNCTION aurora_version() RETURNS text LANGUAGE sql AS $$ SELECT '15' $$", "CREATE TABLE wrong (lsn pg_lsn)",
		`CREATE FUNCTION pg_logical_emit_message(bool, text, text) RETURNS pg_lsn LANGUAGE sql AS
			$$ SELECT coalesce((SELECT lsn FROM wrong), pg_catalog.pg_logical_emit_message($1, $2, $3)) $$`)
	l := openURL(t, url)
	for _, lsn := range []string{"0/1", "FFFF/0"} {
		mustLock(t, l)
		execAll(t, admin, "INSERT INTO wrong VALUES ('"+lsn+"')")
		if _, err := l.TryAcquire(t.Context(), "n", lock.WithToken()); !errors.Is(err, errBadLSN) {
			t.Errorf("LSN %s: got %v, want %v", lsn, err, errBadLSN)
		}
		if st := storeOn(t, url, Options{}); st.Traits().Fencing != lock.FencingNone || len(st.Warnings()) != 1 {
			t.Errorf("LSN %s at Open: fencing %v, warnings %q", lsn, st.Traits().Fencing, st.Warnings())
		}
		execAll(t, admin, "DELETE FROM wrong")
	}
}
