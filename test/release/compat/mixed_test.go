//go:build compat

package compat

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"text/tabwriter"
	"time"

	sqlfence "github.com/interlock-go/lock/fence"
	"github.com/interlock-go/lock/test/internal/catalog"
)

// A row of the table is a store, a fence, or a feature with stored data of its own.
type row struct {
	name string
	// start returns a new server.
	start func(*testing.T) server
	// check returns the text of a cell.
	check func(t *testing.T, s server, old, current build) string
}

type server struct {
	address string
	admin   any // see catalog.Deployment
}

var rows = []row{
	{"file", urlOf("file", ""), store(true, "shared", "slots")},
	{"redis", urlOf("redis", ""), store(false, "shared", "slots")},
	{"redis-counter", urlOf("redis", "?fencing=counter"), store(true)},
	{"redis-cluster", urlOf("redis-cluster", "?fencing=counter"), store(true, "shared", "slots")},
	{"redlock", urlOf("redlock", "?quarantine=off&node_timeout=1s"), store(false, "shared", "slots")},
	{"redlock-counter", urlOf("redlock", "?quarantine=off&node_timeout=1s&fencing=counter"), store(true)},
	{"etcd", urlOf("etcd", ""), store(true, "shared", "slots")},
	{"zookeeper", urlOf("zookeeper", ""), store(true, "shared", "slots")},
	{"postgres", urlOf("postgres", ""), store(true, "shared", "slots")},
	{"mysql", urlOf("mysql", ""), store(false, "slots")},
	{"postgres-table", urlOf("postgres-table", ""), store(true, "shared", "slots")},
	{"mariadb-table", urlOf("mariadb-table", ""), store(true, "shared", "slots")},
	{"sqlite-table", urlOf("sqlite-table", ""), store(true, "shared", "slots")},
	{"kubernetes", urlOf("kubernetes", ""), store(true, "shared", "slots")},
	{"s3", urlOf("s3", ""), store(true, "shared", "slots")},
	{"mongodb", urlOf("mongodb", ""), store(true, "shared", "slots")},
	{"fence.Postgres", urlOf("postgres", ""), sharedFence("pgx", "pgx", sqlfence.Postgres)},
	{"fence.MySQL", mysqlDSN, sharedFence("mysql", "mysql", sqlfence.MySQL)},
	{"fence.SQLite", sqliteFile, fence("sqlite")},
	{"pgxfence", urlOf("postgres", ""), sharedFence("pgxfence", "pgx", sqlfence.Postgres)},
	{"redisfence", addrsOf("redis"), redisFence},
	{"redisfence-cluster", addrsOf("redis-cluster"), redisFence},
	{"etcdfence", addrsOf("etcd"), fence("etcdfence")},
	{"httpfence", sqliteFile, httpFence},
	{"mongofence", urlOf("mongodb-replica-set", ""), fence("mongofence")},
	{"etcd-marker", addrsOf("etcd"), etcdMarker},
	{"redis-configfile", addrsOf("redis"), configFile},
	{"redis-spread", urlOf("redis", ""), spread}, // it counts processes with a read lock
	{"mysql-spread", urlOf("mysql", ""), spread}, // and this with a semaphore
}

// cellsAtOnce is how many cells run at a time. They mostly wait.
var cellsAtOnce = runtime.GOMAXPROCS(0) + 1

func TestMixedVersions(t *testing.T) {
	old, current := buildPeer(t, lastRelease(t)), buildPeer(t, today(t))
	cells := slices.Repeat([]string{"not run"}, len(rows))
	running := make(chan struct{}, cellsAtOnce)
	var wg sync.WaitGroup
	for i, row := range rows {
		running <- struct{}{}
		wg.Go(func() {
			defer func() { <-running }()
			if !t.Run(row.name, func(t *testing.T) { cells[i] = row.check(t, row.start(t), old, current) }) {
				cells[i] = "FAILED"
			}
		})
	}
	wg.Wait()
	t.Run("planted", func(t *testing.T) { plantedBreaks(t, old, current) })

	table := tabwriter.NewWriter(os.Stdout, 0, 0, 3, ' ', 0)
	fmt.Fprintf(table, "today's code beside\t%s\n", old.name)
	for i, row := range rows {
		fmt.Fprintf(table, "%s\t%s\n", row.name, cells[i])
	}
	fmt.Fprintln(table, "Times are median hand-offs: release to today / today to release.")
	must(t, table.Flush())
}

// store checks a store that may have tokens, and these options for several holders.
func store(tokens bool, options ...string) func(*testing.T, server, build, build) string {
	return func(t *testing.T, s server, old, current build) string {
		url := s.address
		switch scheme, _, _ := strings.Cut(url, ":"); scheme {
		case "postgres", "mysql":
			must(t, checkLabel(t, s, old, current))
		case "file", "zookeeper":
			must(t, checkRecord(t, s, old, current))
			must(t, bothWays(t, url, old, current, checkRecordIsRead))
		default:
			must(t, checkRecord(t, s, old, current))
			must(t, checkDetached(t, s, old, current, sweepAge))
			must(t, bothWays(t, url, old, current, checkRecordIsRead))
			must(t, bothWays(t, url, old, current, checkTicketIsResumed))
		}
		old1, new1, old2, new2 := old.open(t, url), current.open(t, url), old.open(t, url), current.open(t, url)
		must(t, errors.Join(checkExclusion(old1, new1), checkExclusion(new1, old1)))
		up, errUp := checkHandOff(old1, new1, tokens)
		down, errDown := checkHandOff(new1, old1, tokens)
		must(t, errors.Join(errUp, errDown))
		must(t, checkContention(tokens, old1, new1, old2, new2))
		for _, option := range options {
			must(t, errors.Join(checkExclusion(new1, old1, option), checkExclusion(old1, new1, option)))
			must(t, errors.Join(checkSharing(old1, new1, old2, option), checkSharing(new1, old1, new2, option)))
		}
		return fmt.Sprintf("ok, %v / %v", up.Round(100*time.Microsecond), down.Round(100*time.Microsecond))
	}
}

func fence(kind string) func(*testing.T, server, build, build) string {
	return func(t *testing.T, s server, old, current build) string {
		a, b := old.start(t, "fence", kind, s.address), current.start(t, "fence", kind, s.address)
		must(t, errors.Join(checkFence(a, b, newName()), checkFence(b, a, newName())))
		return "ok"
	}
}

func redisFence(t *testing.T, s server, old, current build) string {
	addrs := s.address
	a, b := old.start(t, "fence", "redisfence", addrs), current.start(t, "fence", "redisfence", addrs)
	for range 2 {
		for _, resource := range []string{newName(), "{tag}" + newName()} {
			must(t, checkFence(a, b, resource+":fence"))
			must(t, checkFence(a, b, resource))
		}
		a, b = b, a
	}

	// Today's writes respect the release's token without any step.
	resource := newName()
	must(t, old.start(t, "fence", "redisfence.Set", addrs).do("raise", resource, "100"))
	_, err := current.start(t, "fence", "redisfence.Set", addrs).call("stale", "raise", resource, "5")
	must(t, err)
	return "ok"
}

func httpFence(t *testing.T, s server, old, current build) string {
	database := s.address
	must(t, checkHTTPFence(old.open(t, "memory://client"), current.start(t, "fence", "sqlite", database)))
	must(t, checkHTTPFence(current.open(t, "memory://client"), old.start(t, "fence", "sqlite", database)))
	return "ok"
}

// plantedBreaks configures today's peer to behave as an incompatible version would.
func plantedBreaks(t *testing.T, old, current build) {
	addr := addrsOf("redis")(t).address
	url := "redis://" + addr + "?fencing=counter"

	otherKeys := current.open(t, url+"&prefix=other:")
	caught(t, checkExclusion(old.open(t, url), otherKeys), "want held, got ok")
	caught(t, checkSharing(old.open(t, url), otherKeys, old.open(t, url), "slots"), "want held, got ok")
	caught(t, checkContention(false, old.open(t, url), otherKeys), "beside another holder")

	caught(t, checkRecordIsRead(old.open(t, url), otherKeys), "reads the record")
	caught(t, checkTicketIsResumed(old.open(t, url), otherKeys), "resume")

	caught(t, checkSpread(old.open(t, url), otherKeys, 10*time.Second), "the shares [5 5]")

	otherTokens := current.open(t, url+"&token_base=1000000000000000")
	_, err := checkHandOff(otherTokens, old.open(t, url), true)
	caught(t, err, "tokens do not grow")

	lateRelease := current.open(t, url+"&min_hold=1500ms")
	_, err = checkHandOff(lateRelease, old.open(t, url), true)
	caught(t, err, "slow hand-off")

	otherRecords := current.start(t, "fence", "redisfence", addrsOf("redis")(t).address)
	caught(t, checkFence(old.start(t, "fence", "redisfence", addr), otherRecords, newName()), "want stale, got ok")

	// These rows look as if today's code had not protected them from sweeps.
	caught(t, checkDetached(t, urlOf("sqlite-table", "")(t), old, current, 2*detachTime), "after the sweep")
	table := urlOf("sqlite-table", "")(t)
	must(t, current.open(t, table.address).do("close")) // it creates the table
	table.admin.(*catalog.SQLite).Exec(t, `CREATE TRIGGER expire AFTER UPDATE OF record ON interlock_lease
		BEGIN UPDATE interlock_lease SET keep_until = unixepoch() + 3600 WHERE name = NEW.name; END`)
	caught(t, checkRecord(t, table, old, current), "after the clean-up")
}

// deploy starts a set-up without logins: an earlier commit may need other rights than today's code.
// ZooKeeper keeps its stock tick, on which the longest TTL depends.
func deploy(t *testing.T, setup string) *catalog.Deployment {
	return catalog.Named(setup).Deploy(t, catalog.Options{NoLogin: true, Tuned: setup != "zookeeper"})
}

func urlOf(setup, query string) func(*testing.T) server {
	return func(t *testing.T) server {
		d := deploy(t, setup)
		return server{d.URL + query, d.Admin}
	}
}

func addrsOf(setup string) func(*testing.T) server {
	return func(t *testing.T) server { return server{address: strings.Join(deploy(t, setup).Addrs(), ",")} }
}

func mysqlDSN(t *testing.T) server {
	return server{address: deploy(t, "mysql").Admin.(*catalog.MySQL).Primary.DSN()}
}

func sqliteFile(t *testing.T) server { return server{address: filepath.Join(t.TempDir(), "fence.db")} }
