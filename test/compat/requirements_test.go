//go:build compat

package compat

import (
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// oldService is a program from the spring of 2025. It has the oldest go-redis that Interlock
// supports, since go get has to raise an older one.
const (
	oldServiceModule = `module service
go 1.26.0
require (
	github.com/jackc/pgx/v5 v5.7.4
	github.com/redis/go-redis/v9 v9.23.0
	go.etcd.io/etcd/client/v3 v3.5.21
	google.golang.org/grpc v1.72.0
)`
	oldServiceSource = `package main
import (
	_ "github.com/jackc/pgx/v5/pgxpool"
	_ "github.com/redis/go-redis/v9"
	_ "go.etcd.io/etcd/client/v3"
	_ "google.golang.org/grpc"
)`
)

// requirement matches a line in a go.mod, and captures the module, its version and any comment.
var requirement = regexp.MustCompile(`(?m)^\t(\S+) (v\S+)(.*)$`)

// checkNothingMoves fails if adding Redis locks from repo changes a requirement of the old service.
func checkNothingMoves(t *testing.T, repo string) error {
	dir := t.TempDir()
	write(t, filepath.Join(dir, "go.mod"), oldServiceModule)
	write(t, filepath.Join(dir, "main.go"), oldServiceSource)
	run(t, dir, "go", "mod", "tidy")
	before := requirement.FindAllStringSubmatch(read(t, filepath.Join(dir, "go.mod")), -1)

	write(t, filepath.Join(dir, "locks.go"), fmt.Sprintf("package main; import _ %q", module+"/redis"))
	must(t, published(t, repo, dir, "sh", "-c", "go get "+module+"/redis@main && go mod tidy"))
	after := map[string]string{}
	for _, m := range requirement.FindAllStringSubmatch(read(t, filepath.Join(dir, "go.mod")), -1) {
		after[m[1]] = m[2]
	}
	if after[module] == "" {
		t.Fatalf("the service does not require Interlock: %v", after)
	}
	var moved []string
	for _, m := range before {
		if after[m[1]] != m[2] {
			moved = append(moved, fmt.Sprintf("%s from %s to %s", m[1], m[2], after[m[1]]))
		}
	}
	if len(moved) > 0 {
		return fmt.Errorf("go get moved %s", strings.Join(moved, ", "))
	}
	return nil
}

func TestGoGet_ServiceWithOldClients(t *testing.T) {
	must(t, checkNothingMoves(t, today(t).dir))
	t.Run("planted", func(t *testing.T) {
		repo := clone(t)
		run(t, repo, "go", "mod", "edit", "-require", "github.com/jackc/pgx/v5@v5.13.0", "go.mod")
		run(t, repo, "git", "commit", "-am", "Require a newer pgx")
		caught(t, checkNothingMoves(t, repo), "github.com/jackc/pgx/v5 from v5.7.4 to v5.13.0")
	})
}

func TestOldestVersions_Documented(t *testing.T) {
	var named strings.Builder
	for _, lib := range libraries {
		named.WriteString(read(t, filepath.Join("../..", lib, "go.mod")))
	}
	direct := map[string]string{}
	for _, m := range requirement.FindAllStringSubmatch(named.String(), -1) {
		if m[3] == "" {
			direct[m[1]] = m[2]
		}
	}
	rows := regexp.MustCompile("(?m)^\\| `(\\S+)` \\| (v\\S+) \\|").FindAllStringSubmatch(read(t, "../../docs/start.md"), -1)
	if len(rows) == 0 {
		t.Fatal("docs/start.md has no table of versions")
	}
	for _, row := range rows {
		if direct[row[1]] != row[2] {
			t.Errorf("docs/start.md has %s %s, and go.mod has %q", row[1], row[2], direct[row[1]])
		}
	}
}
