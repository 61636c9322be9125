//go:build compat

package compat

import (
	"database/sql"
	"encoding/json"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/test/internal/catalog"
)

// sweep makes all that is at the store older by age, and returns when a new process of the release
// has removed what it takes for unused. It leaves out S3, whose objects a test cannot make older,
// and MongoDB, whose server does the removing. On other stores than files, tables and Leases, a
// Locker cleans up after its own requests.
func sweep(t *testing.T, s server, old build, age time.Duration) {
	var unused func() int
	switch admin := s.admin.(type) {
	case *catalog.Postgres:
		unused = ageRows(t, admin.Exec(t, admin.Primary), age)
	case *catalog.MySQL:
		unused = ageRows(t, admin.Exec(t, admin.Primary), age)
	case *catalog.SQLite:
		unused = ageRows(t, admin.Exec(t), age)
	case *catalog.Kubernetes:
		unused = ageLeases(t, admin, age)
	default:
		dir, ok := strings.CutPrefix(s.address, "file://")
		if !ok {
			return
		}
		unused = ageFiles(t, dir, age)
	}
	if unused() == 0 {
		t.Fatal("nothing is unused, so nothing would show that the sweep has run")
	}
	p := old.open(t, s.address)         // which sweeps files
	must(t, p.do("acquire", newName())) // and a new row or Lease starts the other sweeps
	expect.Within(t, 30*time.Second, "the sweep of "+old.name, func() bool { return unused() == 0 })
	must(t, p.do("release"))
	must(t, p.do("close"))
}

// awaitPruning returns when the release has deleted its empty containers on ZooKeeper.
func awaitPruning(t *testing.T, s server) {
	admin, ok := s.admin.(*catalog.ZooKeeper)
	if !ok {
		return
	}
	client := admin.Client(t)
	expect.Within(t, 30*time.Second, "the deletion of empty containers", func() bool {
		children, _, err := client.Children(admin.Root)
		must(t, err)
		return !slices.ContainsFunc(children, func(child string) bool { return strings.HasSuffix(child, "~") })
	})
}

func ageRows(t *testing.T, db *sql.DB, age time.Duration) (unused func() int) {
	_, err := db.ExecContext(t.Context(), fmt.Sprintf("UPDATE interlock_lease SET keep_until = keep_until - %d", int64(age.Seconds())))
	must(t, err)
	return func() (n int) {
		must(t, db.QueryRowContext(t.Context(), fmt.Sprintf("SELECT count(*) FROM interlock_lease WHERE keep_until < %d", time.Now().Unix())).Scan(&n))
		return n
	}
}

func ageLeases(t *testing.T, admin *catalog.Kubernetes, age time.Duration) (unused func() int) {
	const keepUntil = "interlock-go.github.io/keep-until"
	list := func(selector string) []map[string]any {
		var leases struct{ Items []map[string]any }
		reply, err := admin.Do(t.Context(), http.MethodGet, leasesPath+"?labelSelector="+selector, "")
		must(t, err)
		must(t, json.Unmarshal([]byte(reply), &leases))
		return leases.Items
	}
	for _, lease := range list(keepUntil) {
		metadata := lease["metadata"].(map[string]any)
		labels := metadata["labels"].(map[string]any)
		until, err := strconv.ParseInt(labels[keepUntil].(string), 10, 64)
		must(t, err)
		labels[keepUntil] = strconv.FormatInt(max(until-int64(age.Seconds()), 0), 10)
		body, err := json.Marshal(lease)
		must(t, err)
		_, err = admin.Do(t.Context(), http.MethodPut, leasesPath+"/"+metadata["name"].(string), string(body))
		must(t, err)
	}
	return func() int { return len(list(keepUntil + "%3C" + strconv.FormatInt(time.Now().Unix(), 10))) }
}

func ageFiles(t *testing.T, dir string, age time.Duration) (unused func() int) {
	abandoned, then := filepath.Join(dir, "interlock-1.new"), time.Now().Add(-age)
	write(t, abandoned, "")
	must(t, filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		return os.Chtimes(path, then, then)
	}))
	return func() int {
		if exists(abandoned) {
			return 1
		}
		return 0
	}
}
