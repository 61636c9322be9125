package storetest_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/storetest"
)

// libpqVariables are set for a team's own database.
var libpqVariables = map[string]string{
	"PGHOST": "/run/team", "PGHOSTADDR": "127.0.0.2", "PGPORT": "1", "PGDATABASE": "shop", "PGUSER": "app", "PGPASSWORD": "s3cret",
	"PGPASSFILE": "team/pgpass", "PGDATA": "team/data", "PGSERVICE": "team", "PGSERVICEFILE": "team/pg_service.conf",
	"PGOPTIONS": "-c role=app -c search_path=shop", "PGTARGETSESSIONATTRS": "standby", "PGMINPROTOCOLVERSION": "3.2",
	"PGCHANNELBINDING": "require", "PGREQUIREAUTH": "scram-sha-256", "PGSSLMODE": "verify-full", "PGSSLNEGOTIATION": "direct",
	"PGSSLROOTCERT": "system", "PGSSLCERT": "team/app.crt", "PGSSLKEY": "team/app.key", "PGSSLCERTMODE": "require",
	"PGGSSENCMODE": "require", "PGREQUIRESSL": "1",
}

func setDeveloperShell(t *testing.T) {
	t.Helper()
	for name, value := range libpqVariables {
		t.Setenv(name, value)
	}
	t.Setenv("ETCD_NAME", "team")
	t.Setenv("ETCD_CONFIG_FILE", "team/etcd.yml")
	t.Setenv("JAVA_TOOL_OPTIONS", "-XX:+UseG1GC")
	t.Setenv("JDK_JAVA_OPTIONS", "-javaagent:team/agent.jar")
	t.Setenv("_JAVA_OPTIONS", "-Xms2g")
	t.Setenv("LC_ALL", "xx_XX.UTF-8")
}

func checkUsable(t *testing.T, s *storetest.Store) {
	t.Helper()
	mustAcquire(t, s.Locker(t), "job")
	if s.Kind != storetest.Postgres {
		return
	}
	ctx := expect.Context(t)
	conn, err := pgx.Connect(ctx, s.ServerURL)
	expect.OK(t, err)
	defer conn.Close(ctx)
	_, err = conn.Exec(ctx, "CREATE TABLE stock (n int)")
	expect.OK(t, err)
}

func TestStart_DeveloperShell_IsIgnored(t *testing.T) {
	ignoreGivenServers(t)
	setDeveloperShell(t)
	storetest.RunStock(t, checkUsable)
}

func TestStart_EachLibpqVariable_IsIgnored(t *testing.T) {
	ignoreGivenServers(t)
	for name, value := range libpqVariables {
		t.Run(name+" a&b", func(t *testing.T) { // the name is in the path of t.TempDir
			t.Setenv(name, value)
			checkUsable(t, storetest.Start(t, storetest.Postgres))
		})
	}
	t.Run("a service's settings", func(t *testing.T) {
		file := filepath.Join(t.TempDir(), "services")
		expect.OK(t, os.WriteFile(file, []byte("[team]\nchannel_binding=require\noptions=-c role=app\n"), 0o600))
		t.Setenv("PGSERVICEFILE", file)
		t.Setenv("PGSERVICE", "team")
		checkUsable(t, storetest.Start(t, storetest.Postgres))
	})
}

// A login may be limited to the prefix, which on etcd and ZooKeeper ends at a slash.
func TestStart_URLWithPrefix_StaysBelowIt(t *testing.T) {
	ignoreGivenServers(t)
	directories := map[string]string{
		"/team/app": "team/app/", "/team/": "team/", "?prefix=team": "team/", "?prefix=/team/": "/team/",
		"/team?prefix=team": "team/", "/a%40b+c": "a@b+c/", "/": "",
	}
	spellings := map[storetest.Kind]map[string]string{
		storetest.Etcd: directories, storetest.ZooKeeper: directories,
		storetest.Redis:    {"/1?prefix=team:": "team:"},
		storetest.Postgres: {"/postgres?lock_prefix=team": "team", "/postgres?prefix=team&lock_prefix=team": "team"},
	}
	for kind, prefixes := range spellings {
		storetest.Run(t, func(t *testing.T, s *storetest.Store) {
			server, _, _ := strings.Cut(strings.Replace(s.ServerURL, "/postgres?", "?", 1), "?")
			for spelling, want := range prefixes {
				t.Setenv("INTERLOCK_SERVERS", "env")
				t.Setenv(urlVariable(kind), server+spelling)
				for range 2 { // each Store has its own locks
					given := storetest.Start(t, kind)
					u, err := driver.ParseURL(given.URL)
					expect.OK(t, err)
					if got := u.Str("prefix", ""); !strings.HasPrefix(got, want+"storetest-") {
						t.Errorf("%s: the prefix is %q, want one below %q", spelling, got, want)
					}
					_, err = given.Locker(t).TryAcquire(expect.Context(t), "job", lock.WithToken())
					expect.OK(t, err)
				}
			}
		}, kind)
	}
}
