//go:build compat

package compat

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/test/internal/checkout"
)

// lastReleaseCommit is the release whose programs must keep working.
const lastReleaseCommit = "405f9e6e3a8955973789f84951bfe0ad51c2bd15"

const module = checkout.Module

var (
	run    = checkout.Run
	read   = checkout.Read
	write  = checkout.Write
	exists = checkout.Exists
	caught = checkout.Caught
	must   = expect.OK
)

func TestMain(m *testing.M) {
	testserver.IsolateAWS()
	m.Run()
}

// A version is a commit, or the working tree.
type version struct {
	name string
	dir  string
}

func today(t *testing.T) version { return version{name: "today", dir: checkout.Root(t)} }

func lastRelease(t *testing.T) version { return extract(t, lastReleaseCommit) }

// extract gets a commit's files from git. Their folder stays the same between
// runs, because paths are part of the build cache's keys.
func extract(t *testing.T, commit string) version {
	cache, err := os.UserCacheDir()
	must(t, err)
	cache = filepath.Join(cache, "interlock-releases")
	v := version{name: commit[:7], dir: filepath.Join(cache, commit)}
	if exists(v.dir) {
		return v
	}
	archive := filepath.Join(t.TempDir(), "release.tar")
	if _, err := checkout.Command(t.Context(), "../../..", "git", "archive", "-o", archive, commit); err != nil {
		t.Fatalf("%s is not in this clone; try git fetch --unshallow: %v", v.name, err)
	}
	must(t, os.MkdirAll(cache, 0o755))
	partial, err := os.MkdirTemp(cache, "partial-")
	must(t, err)
	run(t, partial, "tar", "-xf", archive)
	must(t, os.Rename(partial, v.dir))
	return v
}

// newConsumer creates a module that uses v, with the dependency versions of
// today's workspace: those are downloaded and compiled already.
func newConsumer(t *testing.T, v version) string {
	dir := t.TempDir()
	requires := run(t, "../../..", "go", "list", "-deps", "-f", "{{with .Module}}{{if not .Main}}require {{.Path}} {{.Version}}{{end}}{{end}}", "./test/release/compat/peer", "./lockotel", "./zookeeper/kerberos")
	lines := slices.Compact(slices.Sorted(strings.SplitSeq(requires, "\n")))
	write(t, filepath.Join(dir, "go.mod"), "module consumer\ngo 1.27.0\n"+strings.Join(lines, "\n"))
	write(t, filepath.Join(dir, "go.sum"), read(t, "../../go.sum")+read(t, "../../../examples/go.sum")+read(t, "../../../zookeeper/kerberos/go.sum"))
	checkout.UseClone(t, dir, v.dir)
	return dir
}
