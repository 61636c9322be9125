//go:build compat

package compat

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"text/tabwriter"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock/fence/redisfence"
	"github.com/interlock-go/lock/internal/testrig/testserver"
)

// A row of the table is a store or a fence.
type row struct {
	name string
	// start returns the address of a new server. Each release gets its own.
	start func(*testing.T) string
	// check returns the text of a cell.
	check func(t *testing.T, address string, old, current build) string
}

var rows = []row{
	{"file", func(t *testing.T) string { return "file://" + t.TempDir() }, store(true, "shared")},
	{"redis", withScheme("redis://%s", redisAddr), store(false, "shared", "slots")},
	{"redis-counter", withScheme("redis://%s?fencing=counter", redisAddr), store(true)},
	{"redis-cluster", withScheme("redis://%s?fencing=counter", clusterAddrs), store(true, "shared", "slots")},
	{"redlock", withScheme("redlock://%s?quarantine=off&node_timeout=1s", redlockAddrs), store(false, "shared", "slots")},
	{"etcd", withScheme("etcd://%s", etcdAddr), store(true, "shared", "slots")},
	{"zookeeper", zooKeeperURL, store(true, "shared", "slots")},
	{"postgres", postgresURL, store(true, "shared")},
	{"mysql", mysqlURL, store(false)},
	{"fence.Postgres", postgresURL, fence("pgx")},
	{"fence.MySQL", func(t *testing.T) string { return testserver.NeedMariaDB(t).DSN() }, fence("mysql")},
	{"fence.SQLite", sqliteFile, fence("sqlite")},
	{"pgxfence", postgresURL, fence("pgxfence")},
	{"redisfence", redisAddr, redisFence},
	{"redisfence-cluster", clusterAddrs, redisFence},
	{"etcdfence", etcdAddr, fence("etcdfence")},
	{"httpfence", sqliteFile, httpFence},
}

func TestMixedVersions(t *testing.T) {
	current := buildPeer(t, today(t))
	table := tabwriter.NewWriter(os.Stdout, 0, 0, 3, ' ', 0)
	fmt.Fprint(table, "today's code beside")
	var released []build
	for _, r := range releases(t) {
		released = append(released, buildPeer(t, r))
		fmt.Fprint(table, "\t", r.name)
	}
	for _, row := range rows {
		fmt.Fprint(table, "\n", row.name)
		for _, old := range released {
			cell := "not run"
			if old.lacks(row.name) {
				cell = "not in this release"
			} else if !t.Run(row.name+"/"+old.name, func(t *testing.T) { cell = row.check(t, row.start(t), old, current) }) {
				cell = "FAILED"
			}
			fmt.Fprint(table, "\t", cell)
		}
	}
	t.Run("planted", func(t *testing.T) { plantedBreaks(t, released[len(released)-1], current) })
	fmt.Fprintln(table, "\nTimes are median hand-offs: release to today / today to release.")
	must(t, table.Flush())
}

// store checks a store that may have tokens, and these options for several holders.
func store(tokens bool, options ...string) func(*testing.T, string, build, build) string {
	return func(t *testing.T, url string, old, current build) string {
		old1, new1, old2, new2 := old.open(t, url), current.open(t, url), old.open(t, url), current.open(t, url)
		must(t, errors.Join(checkExclusion(old1, new1), checkExclusion(new1, old1)))
		up, errUp := checkHandOff(old1, new1, tokens)
		down, errDown := checkHandOff(new1, old1, tokens)
		must(t, errors.Join(errUp, errDown))
		must(t, checkContention(tokens, old1, new1, old2, new2))
		note := ""
		for _, option := range options {
			// The one flock that stops such a release marks a writer for later ones.
			// docs/upgrading.md says to use Shared on files only after it is gone.
			if strings.HasPrefix(url, "file:") && old.lacks("shared") {
				caught(t, checkExclusion(new1, old1, option), "want held, got ok")
				note = "; Shared is unsafe"
				continue
			}
			must(t, checkExclusion(new1, old1, option))
			if scheme, _, _ := strings.Cut(url, ":"); !old.lacks("shared") && !old.lacks(scheme+option) {
				must(t, errors.Join(checkExclusion(old1, new1, option), checkSharing(old1, new1, old2, option), checkSharing(new1, old1, new2, option)))
			}
		}
		return fmt.Sprintf("ok, %v / %v", up.Round(100*time.Microsecond), down.Round(100*time.Microsecond)) + note
	}
}

func fence(kind string) func(*testing.T, string, build, build) string {
	return func(t *testing.T, address string, old, current build) string {
		a, b := old.start(t, "fence", kind, address), current.start(t, "fence", kind, address)
		must(t, errors.Join(checkFence(a, b, newName()), checkFence(b, a, newName())))
		return "ok"
	}
}

// redisFence also checks the upgrade step for a release that keeps the token under the resource's own name.
func redisFence(t *testing.T, addrs string, old, current build) string {
	client := goredis.NewUniversalClient(&goredis.UniversalOptions{Addrs: strings.Split(addrs, ",")})
	defer client.Close()
	cell := "ok"
	a, b := old.start(t, "fence", "redisfence", addrs), current.start(t, "fence", "redisfence", addrs)
	for range 2 {
		for _, resource := range []string{newName(), "{tag}" + newName()} {
			must(t, checkFence(a, b, resource+":fence"))
			if old.lacks("fenceprefix") {
				must(t, redisfence.Adopt(t.Context(), client, resource))
				cell = "ok, with :fence or Adopt"
			}
			must(t, checkFence(a, b, resource))
		}
		a, b = b, a
	}

	// Today's writes respect the release's token without any step.
	resource := newName()
	must(t, old.start(t, "fence", "redisfence.Set", addrs).do("raise", resource, "100"))
	_, err := current.start(t, "fence", "redisfence.Set", addrs).call("stale", "raise", resource, "5")
	must(t, err)
	return cell
}

func httpFence(t *testing.T, database string, old, current build) string {
	must(t, checkHTTPFence(old.open(t, "memory://client"), current.start(t, "fence", "sqlite", database)))
	must(t, checkHTTPFence(current.open(t, "memory://client"), old.start(t, "fence", "sqlite", database)))
	return "ok"
}

// plantedBreaks configures today's peer to behave as an incompatible version would.
func plantedBreaks(t *testing.T, old, current build) {
	addr := redisAddr(t)
	url := "redis://" + addr + "?fencing=counter"

	otherKeys := current.open(t, url+"&prefix=other:")
	caught(t, checkExclusion(old.open(t, url), otherKeys), "want held, got ok")
	caught(t, checkSharing(old.open(t, url), otherKeys, old.open(t, url), "slots"), "want held, got ok")
	caught(t, checkContention(false, old.open(t, url), otherKeys), "beside another holder")

	otherTokens := current.open(t, url+"&token_base=1000000000000000")
	_, err := checkHandOff(otherTokens, old.open(t, url), true)
	caught(t, err, "tokens do not grow")

	lateRelease := current.open(t, url+"&min_hold=1500ms")
	_, err = checkHandOff(lateRelease, old.open(t, url), true)
	caught(t, err, "slow hand-off")

	otherRecords := current.start(t, "fence", "redisfence", redisAddr(t))
	caught(t, checkFence(old.start(t, "fence", "redisfence", addr), otherRecords, newName()), "want stale, got ok")
}

func withScheme(format string, start func(*testing.T) string) func(*testing.T) string {
	return func(t *testing.T) string { return fmt.Sprintf(format, start(t)) }
}

func redisAddr(t *testing.T) string {
	return testserver.NeedRedis(t, testserver.RedisOptions{Own: true}).Addr()
}

func redlockAddrs(t *testing.T) string { return redisAddr(t) + "," + redisAddr(t) + "," + redisAddr(t) }

func clusterAddrs(t *testing.T) string {
	return strings.Join(testserver.NeedRedisCluster(t, 3).Addrs(), ",")
}

func etcdAddr(t *testing.T) string {
	return testserver.NeedEtcd(t, testserver.EtcdOptions{Own: true}).Addrs()[0]
}

func zooKeeperURL(t *testing.T) string {
	return testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{Own: true, Tick: 2 * time.Second}).URL()
}

func postgresURL(t *testing.T) string {
	return testserver.NeedPostgres(t, testserver.PostgresOptions{Own: true}).URL()
}

func mysqlURL(t *testing.T) string { return "mysql://root@" + testserver.NeedMariaDB(t).Addrs()[0] }

func sqliteFile(t *testing.T) string { return filepath.Join(t.TempDir(), "fence.db") }
