package postgres

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/contract"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// lockOnce returns the Locker's log.
func lockOnce(t *testing.T, url string) (string, error) {
	t.Helper()
	var log strings.Builder
	ctx := expect.Context(t)
	l, err := lock.Open(ctx, url, lock.Logger(slog.New(slog.NewTextHandler(&log, nil))))
	if err != nil {
		return "", err
	}
	observer, err := lock.Open(contract.WithReadOnly(ctx), url)
	must(t, err)
	err = lock.Do(ctx, l, "n", func(ctx context.Context, _ *lock.Handle) error {
		holders, err := lock.Inspect(ctx, observer, "n")
		if len(holders) != 1 {
			t.Errorf("%s shows %d holders", url, len(holders))
		}
		return err
	})
	err = errors.Join(err, observer.Close(), l.Close())
	return log.String(), err
}

func TestTable_IgnoredSchema_IsRefused(t *testing.T) {
	t.Parallel()
	url := asTable(databaseFor(t).URL())
	for query, refused := range map[string]bool{
		"search_path=a,public": true, "schema=a": true, "currentSchema=a": true, "options=-c%20search_path%3Da": true, "options=--search-path=a": true,
		"": false, "schema=public": false, "search_path=%22$user%22,%20public,a": false,
		"schema=a&prefix=a": false, "schema=a&table=public.interlock_lease": false,
	} {
		log, err := lockOnce(t, url+"&"+query)
		advised := errors.Is(err, lock.ErrInvalid) && strings.Contains(err.Error(), "add table=public.interlock_lease")
		if advised != refused || !refused && err != nil || log != "" {
			t.Errorf("%s: got %v, and the log %q", query, err, log)
		}
	}
}

func TestTable_LoginsShareARole(t *testing.T) {
	t.Parallel()
	s := own(t)
	admin := poolOf(t, s.URL())
	execAll(t, admin, `CREATE ROLE "my app"; CREATE ROLE weak; CREATE ROLE one LOGIN IN ROLE "my app", weak; CREATE ROLE two LOGIN IN ROLE "my app";
		CREATE ROLE strict LOGIN NOINHERIT IN ROLE "my app"; REVOKE CREATE ON SCHEMA public FROM PUBLIC;
		GRANT CREATE ON SCHEMA public TO "my app"; GRANT CREATE ON DATABASE postgres TO "my app"`)
	const warning = `level=WARN msg="lock: a new lock table belongs to the login`
	const role, option = "role=my%20app", "options=-c%20role%3Dmy%5C%20app"
	direct, pooled := "@"+s.Addr(), "@"+testserver.NeedPgBouncer(t, s, "transaction").Addr()
	for _, c := range []struct{ login, table, query, owner, says string }{
		{"one" + direct, "locks.a", option, "my app", ""},
		{"two" + direct, "locks.a", option, "my app", ""},
		{"strict" + direct, "locks.a", option, "my app", ""},
		{"strict" + direct, "b", role, "my app", ""},

		// A table that belongs to the login.
		{"one" + direct, "c", "", "one", ""},
		{"one" + direct, "c", role, "one", ""},
		{"one" + direct, "c", "role=nobody", "one", ""},
		{"two" + direct, "c", role, "", `DELETE ON "public"."c" TO "my app"`},
		{"one" + direct, "d", "role=weak", "one", warning},
		{"one" + direct, "e", "role=nobody", "one", warning},
		{"two" + direct, "f", "role=weak", "two", warning},
		{"postgres" + pooled, "g", option, "postgres", warning},
	} {
		said, err := lockOnce(t, fmt.Sprintf("postgres+table://%s/postgres?table=%s&%s", c.login, c.table, c.query))
		var owner string
		if err == nil {
			must(t, admin.QueryRow(t.Context(), "SELECT pg_get_userbyid(relowner) FROM pg_class WHERE oid = $1::text::regclass", c.table).Scan(&owner))
		} else {
			said = err.Error()
		}
		if owner != c.owner || !strings.Contains(said, c.says) || (said == "") != (c.says == "") {
			t.Errorf("%+v: got the owner %q, and %q", c, owner, said)
		}
	}
}
