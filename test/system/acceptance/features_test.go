//go:build unix

package acceptance

import (
	"cmp"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/test/internal/catalog"
)

var updateFeatures = flag.Bool("update-features", false, "write the tables of stores into README.md and docs/choosing.md")

// TestFeatureTable compares the tables of stores with what Lockers on stock servers report.
func TestFeatureTable(t *testing.T) {
	t.Parallel()
	var rows []map[string]string
	for _, r := range []struct{ store, title string }{
		{"redis", "Redis, Valkey"},
		{"redlock", "Redlock"},
		{"etcd", "etcd"},
		{"zookeeper", "ZooKeeper"},
		{"postgres", "Postgres"},
		{"mysql", "MySQL, MariaDB"},
		{"postgres+table", "SQL table: Postgres"},
		{"mysql+table", "SQL table: MySQL, MariaDB"},
		{"mongodb", "MongoDB"},
		{"s3", "S3 and compatible servers"},
		{"kubernetes", "Kubernetes Leases"},
		{"file", "files on one host"},
		{"memory", "memory"},
	} {
		d := &deployment{Deployment: &catalog.Deployment{URL: "memory://name"}}
		if r.store == "file" {
			d.URL = "file://" + durableDir(t)
		} else if r.store != "memory" {
			d = deploy(t, replicated(r.store), catalog.Options{})
		}
		row := features(t, d)
		row["store"] = fmt.Sprintf("[%s](docs/backends/%s.md)", r.title, cmp.Or(stores[r.store].Page, r.store))
		row["URL"] = "`" + r.store + "://`"
		rows = append(rows, row)
	}
	checkStoreTable(t, "README.md", "stores", rows, "store", "URL", "fencing tokens", "faults that locks survive")
	checkStoreTable(t, "docs/choosing.md", "guarantees", rows, "store", "fencing tokens", "TTL", "faults that locks survive")
	checkStoreTable(t, "docs/choosing.md", "features", rows, "store", "read-write lock", "semaphore", "strict FIFO", "once per period", "tickets", "`leader.Watch`")
}

// checkStoreTable compares the page's table of that name with these columns of rows.
func checkStoreTable(t *testing.T, page, name string, rows []map[string]string, columns ...string) {
	var b strings.Builder
	fmt.Fprintf(&b, "| %s |\n%s|\n", strings.Join(columns, " | "), strings.Repeat("|---", len(columns)))
	for _, row := range rows {
		for _, column := range columns {
			fmt.Fprintf(&b, "| %s ", row[column])
		}
		b.WriteString("|\n")
	}
	table := strings.ReplaceAll(b.String(), "]("+filepath.Dir(page)+"/", "](") // links are relative to the page
	found := catalog.Printed(t, "../../../"+page, `(?s)\A(.*<!-- `+name+`:[^\n]*\n)(.*)(<!-- /`+name+` -->.*)`)[0]
	if *updateFeatures {
		writeFile(t, "../../../"+page, found[1]+table+found[3], 0o644)
	} else if found[2] != table {
		t.Errorf("%s is out of date (-update-features writes it); want:\n%s", page, table)
	}
}

// features returns a store's cells by their column.
func features(t *testing.T, d *deployment) map[string]string {
	yes := map[bool]string{true: "yes", false: "no"}
	l := open(t, d.URL)
	g := l.Guarantees()
	tokens := open(t, cmp.Or(d.FencedURL, d.URL)).Guarantees().Fencing.String()
	if tokens != g.Fencing.String() {
		tokens += ", with `fencing=counter`"
	}
	slots := yes[g.Slots]
	if g.NumberedSlots {
		slots = "numbered"
	}
	ttl := shortDuration(g.MinTTL) + " to " + shortDuration(g.MaxTTL)
	if g.Ends != lock.EndsClock {
		ttl = "ends with the " + g.Ends.String()
	}
	_, err := lock.Inspect(bounded(t), l, "name")
	must(t, err) // the manual promises Inspect on every store
	watch := "polled"
	if g.Watch {
		watch = "notified"
	}
	return map[string]string{
		"fencing tokens": tokens, "TTL": ttl, "faults that locks survive": g.Survives.String(),
		"read-write lock": yes[g.Shared], "semaphore": slots, "strict FIFO": yes[g.FIFO],
		"once per period": yes[g.Records], "tickets": yes[g.Detach], "`leader.Watch`": watch,
	}
}

func shortDuration(d time.Duration) string {
	if day := 24 * time.Hour; d%day == 0 {
		return fmt.Sprintf("%d d", d/day)
	}
	return fmt.Sprintf("%g s", d.Seconds())
}

// durableDir is a directory that is not in memory: there tokens are only
// volatile, which the table does not show.
func durableDir(t *testing.T) string {
	t.Helper()
	cache, err := os.UserCacheDir()
	if err != nil {
		cache = os.TempDir()
	}
	for _, parent := range []string{os.TempDir(), cache, "."} {
		dir, err := os.MkdirTemp(parent, "interlock-docs")
		if err != nil {
			continue
		}
		t.Cleanup(func() { os.RemoveAll(dir) })
		if dir, err = filepath.Abs(dir); err != nil {
			t.Fatal(err)
		}
		if l, err := lock.Open(t.Context(), "file://"+dir); err == nil {
			durable := l.Guarantees().Fencing == lock.FencingDurable
			if err := l.Close(); err != nil {
				t.Error(err)
			}
			if durable {
				return dir
			}
		}
	}
	t.Fatal("no directory on a local disk found: set TMPDIR to one")
	return ""
}
