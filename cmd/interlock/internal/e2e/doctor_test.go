//go:build unix

package e2e

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/interlock-go/lock/cmd/interlock/internal/exitcode"
	"github.com/interlock-go/lock/internal/harness/testserver"
)

// TestDoctor reads servers that were set up wrongly on purpose, and one that was not.
func TestDoctor(t *testing.T) {
	redis := func(t *testing.T, args ...string) *testserver.Redis {
		return testserver.NeedRedis(t, testserver.RedisOptions{Own: true, Args: append([]string{"--appendonly", "yes", "--appendfsync", "always"}, args...)})
	}
	for name, test := range map[string]struct {
		url  func(t *testing.T) string
		want []string
	}{
		"a good Redis":          {func(t *testing.T) string { return redis(t).URL() }, nil},
		"Redis evicts":          {func(t *testing.T) string { return redis(t, "--maxmemory-policy", "allkeys-lru").URL() }, []string{"maxmemory-policy is allkeys-lru"}},
		"Redis forgets":         {func(t *testing.T) string { return redis(t, "--appendonly", "no").URL() }, []string{"appendonly is off"}},
		"Redis may lose some":   {func(t *testing.T) string { return redis(t, "--appendfsync", "everysec").URL() }, []string{"appendfsync is everysec"}},
		"and while it rewrites": {func(t *testing.T) string { return redis(t, "--no-appendfsync-on-rewrite", "yes").URL() }, []string{"no-appendfsync-on-rewrite is yes"}},
		"a replica": {func(t *testing.T) string {
			return testserver.NeedRedis(t, testserver.RedisOptions{ReplicaOf: redis(t)}).URL()
		}, []string{"is a replica"}},
		"Redlock on one host": {func(t *testing.T) string {
			return "redlock://" + redis(t).Addr() + "," + redis(t).Addr() + "?quarantine=off"
		}, []string{"2 of 2 servers are on the host 127.0.0.1", "there are 2 servers", "quarantine=off is set"}},
		"Postgres": {func(t *testing.T) string {
			return testserver.NeedPostgres(t, testserver.PostgresOptions{Settings: []string{"fsync=off", "max_connections=8", "superuser_reserved_connections=1", "synchronous_standby_names=gone", "statement_timeout=990"}}).URL()
		}, []string{"fsync is off", "synchronous_standby_names", "statement_timeout is 990 ms"}},
		"a pooler that shares sessions": {func(t *testing.T) string {
			return testserver.NeedPgBouncer(t, testserver.NeedPostgres(t, testserver.PostgresOptions{}), "transaction").URL()
		}, []string{"pool"}},
		"one etcd": {func(t *testing.T) string { return testserver.NeedEtcd(t, testserver.EtcdOptions{}).URL() }, []string{"there is only one member"}},
		"ZooKeeper": {func(t *testing.T) string {
			return "zookeeper://" + testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{}).Addrs()[0] + "?tick=100ms"
		}, []string{"above the configured tick"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			out, errOut, code := look(t, "doctor", "--json", test.url(t))
			var found []string
			for line := range strings.Lines(out) {
				var f struct{ Store, Severity, Message, Impact, Fix string }
				if err := json.Unmarshal([]byte(line), &f); err != nil || f.Store == "" || f.Severity == "" || f.Message == "" || f.Impact == "" || f.Fix == "" {
					t.Errorf("a finding without all its parts: %s (%v)", line, err)
				}
				found = append(found, f.Message)
			}
			all := strings.Join(found, "\n")
			for _, want := range test.want {
				if !strings.Contains(all, want) {
					t.Errorf("nothing is said of %q; found:\n%s\n%s", want, all, errOut)
				}
			}
			if want := min(len(test.want), exitcode.Findings); code != want || len(test.want) == 0 && all != "" {
				t.Errorf("exit code %d, want %d; found:\n%s\n%s", code, want, all, errOut)
			}
		})
	}
	if _, errOut, code := look(t, "doctor", "redis://127.0.0.1:1"); code != exitcode.Unavailable {
		t.Errorf("of a server that is away: exit code %d\n%s", code, errOut)
	}
	if _, errOut, code := look(t, "doctor", "redsi://127.0.0.1:1"); code != exitcode.Misuse {
		t.Errorf("of a mistaken URL: exit code %d\n%s", code, errOut)
	}
}
