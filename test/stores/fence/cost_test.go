package sqltest

import (
	"database/sql"
	"fmt"
	"math"
	"testing"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/fence"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/test/stores/roundtrips"
)

// wantRoundTrips counts those of an empty Write, with BEGIN and COMMIT. It takes the least of
// several, because a driver may also connect, prepare or ping.
func wantRoundTrips(t *testing.T, s sharedServer, want int64) {
	t.Helper()
	var trips roundtrips.Counter
	db, resource, least := trips.OpenSQL(t, s.driver, s.dsn), newItem().resource(), int64(math.MaxInt64)
	for token := range lock.Token(10) {
		must(t, s.dialect.Write(expect.Context(t), db, resource, token+1, func(*sql.Tx) error { return nil }))
		least = min(least, trips.Swap(0))
	}
	if least != want {
		t.Errorf("a Write takes %d round trips, want %d", least, want)
	}
	wantErrorIs(t, "an earlier token", s.dialect.Raise(expect.Context(t), db, resource, 9), fence.ErrStale)
}

// wantCartRoundTrips is wantRoundTrips for WriteAll with several resources.
func wantCartRoundTrips(t *testing.T, s sharedServer, want int64) {
	t.Helper()
	var trips roundtrips.Counter
	db := trips.OpenSQL(t, s.driver, s.dsn)
	for _, size := range []int{3, 10, 50} {
		names, least := newCart(size), int64(math.MaxInt64)
		tokens := make(map[string]lock.Token)
		for range 4 {
			for i, name := range names {
				tokens[name] += lock.Token(size - i)
			}
			must(t, s.dialect.WriteAll(expect.Context(t), db, tokens, noWrite))
			least = min(least, trips.Swap(0))
		}
		if least != want {
			t.Errorf("a WriteAll of %d resources takes %d round trips, want %d", size, least, want)
		}
	}
}

func TestWrite_RoundTrips_Postgres(t *testing.T) {
	t.Parallel()
	s, p := sharedPostgres(t)
	s.dialect = s.dialect.Table("counted")
	exec(t, s.admin, s.dialect.Schema()+"; GRANT SELECT, INSERT, UPDATE ON counted TO app")
	wantRoundTrips(t, s, 3)
	wantRoundTrips(t, s.postgresAt("repeatable read"), 5)
	wantCartRoundTrips(t, s, 4)
	wantCartRoundTrips(t, s.postgresAt("repeatable read"), 6)

	superuser := s
	superuser.dsn = p.URL()
	for _, right := range []string{"SELECT ON pg_locks", "USAGE ON LANGUAGE plpgsql", "EXECUTE ON FUNCTION pg_try_advisory_xact_lock(bigint)"} {
		t.Run("without "+right, func(t *testing.T) {
			exec(t, s.admin, "REVOKE "+right+" FROM PUBLIC")
			wantRoundTrips(t, s, 4)
			wantCartRoundTrips(t, s, 4)
			wantRoundTrips(t, superuser, 3)
		})
	}
}

func TestWrite_RoundTrips_MariaDB(t *testing.T) {
	t.Parallel()
	s := sharedMySQL(t, testserver.MariaDBOptions{})
	wantRoundTrips(t, s, 7)
	wantCartRoundTrips(t, s, 7)
	s.run(t, "names stay data", namesStayData)
}

func namesStayData(t *testing.T, s sharedServer) {
	var token lock.Token
	for _, mode := range []string{"", "NO_BACKSLASH_ESCAPES", "ANSI", "ORACLE", "TRADITIONAL,EMPTY_STRING_IS_NULL"} {
		for _, charset := range []string{"utf8mb4", "gbk"} {
			db := connect(t, s.driver, fmt.Sprintf("%s&sql_mode='%s'&charset=%s", s.dsn, mode, charset))
			for _, name := range append([]string{"\xbf'", "?, ?", "{table}", "1"}, oddNames...) {
				token++
				must(t, s.dialect.Raise(expect.Context(t), db, name, token))
				var stored lock.Token
				must(t, s.admin.QueryRowContext(t.Context(), "SELECT token FROM interlock_fence WHERE HEX(resource) = ?", fmt.Sprintf("%X", name)).Scan(&stored))
				if stored != token {
					t.Errorf("%q in mode %q with %s has token %d, want %d", name, mode, charset, stored, token)
				}
			}
		}
	}
}
