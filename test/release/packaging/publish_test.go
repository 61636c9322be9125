//go:build compat

package packaging

import (
	"fmt"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/interlock-go/lock/test/internal/checkout"
)

const (
	newVersion      = "v1.999.0" // above every real release
	nextVersion     = "v1.999.1"
	afterNewVersion = "v1.999.1-0." // how the versions of later commits begin
	thisPlatform    = "PLATFORMS=" + runtime.GOOS + "/" + runtime.GOARCH
	commandModule   = "cmd/interlock"
	noArchives      = "#!/bin/sh\nmkdir dist\n" // in place of scripts/archives
	changes         = "# Changes\n\n## Unreleased\n\n- A change.\n\n## 8b57598\n\n- The first.\n"
)

var (
	publishedModules = slices.Concat(libraries, []string{commandModule, "internal/harness/torture"})
	pinPattern       = regexp.MustCompile(regexp.QuoteMeta(module) + `\S* (v\S+)`)
	installBlock     = regexp.MustCompile(`(?s)<!-- install:.*<!-- /install -->`)
)

func checkPins(t *testing.T, repo string) error {
	_, err := command(t.Context(), repo, "scripts/pin", "--check")
	return err
}

// checkModules checks that the pins are current, that every module is tidy, and that the workspace
// loads without looking up one of our modules.
func checkModules(t *testing.T, repo string) {
	t.Helper()
	must(t, checkPins(t, repo))
	const tidy = `for file in $(git ls-files '*go.mod'); do echo "$file"; go mod tidy -C "$(dirname "$file")" -diff; done`
	must(t, published(t, repo, repo, "sh", "-ec", tidy))
	run(t, repo, "env", "GOWORK=", "GONOPROXY="+module, "GOVCS=*:off", "go", "list", "-deps", "-test", "work")
	if changed := run(t, repo, "git", "status", "--porcelain"); changed != "" {
		t.Errorf("the clone has uncommitted changes:\n%s", changed)
	}
}

// pin runs scripts/pin, and checks how many commits it makes.
func pin(t *testing.T, repo string, want int) {
	t.Helper()
	before := run(t, repo, "git", "rev-parse", "HEAD")
	run(t, repo, "scripts/pin")
	if got := len(strings.Fields(run(t, repo, "git", "rev-list", before+"..HEAD"))); got != want {
		t.Fatalf("scripts/pin made %d commits, want %d", got, want)
	}
}

// pinOnce checks that scripts/pin makes one commit, in which all published modules require its parent.
func pinOnce(t *testing.T, repo string) {
	t.Helper()
	parent := run(t, repo, "git", "rev-parse", "HEAD")[:12]
	pin(t, repo, 1)
	for _, dir := range publishedModules {
		for _, m := range pinPattern.FindAllString(read(t, filepath.Join(repo, dir, "go.mod")), -1) {
			if !strings.HasSuffix(m, parent) {
				t.Errorf("%s requires %s, want the commit %s", dir, m, parent)
			}
		}
	}
	checkModules(t, repo)
}

// release runs scripts/release, checks the tree that it leaves, and returns its output.
func release(t *testing.T, repo, version string) string {
	t.Helper()
	before := read(t, filepath.Join(repo, "README.md"))
	out := run(t, repo, "env", "SKIP_FULL=1", thisPlatform, "scripts/release", version)
	after := read(t, filepath.Join(repo, "README.md"))

	steps := installBlock.FindString(after)
	for _, step := range []string{"go get " + module, "go install " + module + "/cmd/interlock"} {
		if strings.Count(steps, step) != 1 || !strings.Contains(steps, step+"@"+version+"\n") || strings.Contains(steps, "clone") {
			t.Errorf("the README does not install with %s@%s:\n%s", step, version, steps)
		}
	}
	if installBlock.ReplaceAllString(after, "") != installBlock.ReplaceAllString(before, "") {
		t.Errorf("the README has changed outside its steps to install:\n%s", after)
	}
	if log := read(t, filepath.Join(repo, "CHANGELOG.md")); !strings.Contains(log, "## Unreleased\n\n## "+version+" (") {
		t.Errorf("the changelog does not name the version:\n%s", log)
	}
	for _, dir := range publishedModules {
		must(t, checkRequires(t, filepath.Join(repo, dir), version))
	}
	checkModules(t, repo)
	return out
}

// failRelease checks that a release fails for the reason, and leaves the clone as it was.
func failRelease(t *testing.T, repo, version, reason string) {
	t.Helper()
	state := func() string {
		return run(t, repo, "git", "show-ref", "--head") + "\n" + run(t, repo, "git", "status", "--porcelain", "--ignored")
	}
	before := state()
	_, err := command(t.Context(), repo, "env", "SKIP_FULL=1", "PLATFORMS=no/such", "scripts/release", version)
	caught(t, err, reason)
	if after := state(); after != before {
		t.Errorf("the failed release of %s changed the clone from\n%s\nto\n%s", version, before, after)
	}
}

// releaseAtSecondTry releases newVersion, after a try with other content that fails in its last step.
func releaseAtSecondTry(t *testing.T, repo string) {
	commitFile(t, repo, "CHANGELOG.md", changes)
	failRelease(t, repo, newVersion, "unsupported GOOS/GOARCH pair no/such")
	commitFile(t, repo, "docs/planted.md", "")
	out := release(t, repo, newVersion)

	// The last line publishes the release, here to a new repository.
	origin := t.TempDir()
	run(t, origin, "git", "clone", "--bare", "--shared", "--no-tags", checkout.Root(t), ".")
	run(t, origin, "git", "update-ref", "-d", "refs/heads/main")
	run(t, repo, "git", "remote", "set-url", "origin", origin)
	run(t, repo, "sh", "-c", out[strings.LastIndex(out, "\n")+1:])
	var want []string
	for _, dir := range publishedModules {
		want = append(want, path.Join(dir, newVersion))
	}
	slices.Sort(want)
	if got := strings.Fields(run(t, origin, "git", "tag", "--points-at", "refs/heads/main")); !slices.Equal(got, want) {
		t.Errorf("the published main has the tags %v, want %v", got, want)
	}
}

func TestRelease_Refused(t *testing.T) {
	repo := clone(t)
	commitFile(t, repo, "CHANGELOG.md", changes)
	run(t, repo, "git", "tag", "v1.998.10")
	run(t, repo, "git", "tag", "mysql/v1.998.2")
	for version, reason := range map[string]string{
		"1.999.0":       "not a version",
		"v1.999":        "not a version",
		"v1.0999.0":     "not a version",
		"v1.999.0-rc.1": "not a version",
		"vX.Y.Z":        "not a version",
		"v2.0.0":        "another module path",
		"v10.0.0":       "another module path",
		"v1.998.10":     "exists already",
		"v1.998.2":      "exists already",
		"v1.998.9":      "not above the last version, v1.998.10",
		"--push":        "usage",
	} {
		failRelease(t, repo, version, reason)
	}

	untracked := filepath.Join(repo, "planted.go")
	write(t, untracked, "package lock\n")
	failRelease(t, repo, newVersion, "uncommitted changes")
	must(t, os.Remove(untracked))

	readme := read(t, filepath.Join(repo, "README.md"))
	for _, broken := range []string{"# Interlock\n", strings.Replace(readme, "<!-- /install -->", "", 1), readme + readme} {
		commitFile(t, repo, "README.md", broken)
		failRelease(t, repo, newVersion, "README.md needs its steps to install")
	}

	commitFile(t, repo, "CHANGELOG.md", strings.Replace(changes, "- A change.", "### Added", 1))
	failRelease(t, repo, newVersion, "nothing under")

	run(t, repo, "git", "checkout", "--detach")
	failRelease(t, repo, newVersion, "detached")
}

func TestRelease_FullRunFails(t *testing.T) {
	repo := clone(t)
	commitFile(t, repo, "CHANGELOG.md", changes)
	commitFile(t, repo, "scripts/stages", "#!/bin/sh\necho \"planted failure of $*\"; exit 1\n")
	_, err := command(t.Context(), repo, "env", "SKIP_FULL=", "PLATFORMS=no/such", "scripts/release", newVersion)
	caught(t, err, "planted failure of -resume full")
	if err != nil && strings.Contains(err.Error(), "pins and tags") {
		t.Errorf("the release went on: %v", err)
	}
}

// TestPins does not check the pins of HEAD: they may be stale until a maintainer sets them.
func TestPins(t *testing.T) {
	repo := clone(t)
	// Each module gets a package that no earlier commit has.
	var planted []string
	for _, dir := range libraries {
		commitFile(t, repo, path.Join(dir, "planted/planted.go"), fmt.Sprintf("package planted\nimport _ %q\n", module))
		planted = append(planted, path.Join(module, dir, "planted"))
	}
	commitFile(t, repo, "cmd/interlock/planted.go", fmt.Sprintf("package main\nimport (_ %q; _ %q)\n", planted[0], planted[1]))
	caught(t, checkPins(t, repo), "planted/planted.go")
	pinOnce(t, repo)
	pin(t, repo, 0)
	// The consumer gets one library at a time, so only that library's pin can bring the root's new package.
	script := "go install -n " + module + "/cmd/interlock@main\n"
	for _, p := range planted[1:] {
		script += fmt.Sprintf("rm -f go.*; go mod init consumer; go get %s@main; go list %s\n", p, planted[0])
	}
	must(t, published(t, repo, t.TempDir(), "sh", "-ec", script))

	commitFile(t, repo, "redis/planted_test.go", "package redis\n")
	commitFile(t, repo, "docs/planted.md", "")
	must(t, checkPins(t, repo))

	run(t, repo, "go", "mod", "edit", "-droprequire", "github.com/go-sql-driver/mysql", "mysql/go.mod")
	caught(t, checkPins(t, repo), "lacks changes to go.mod")
	run(t, repo, "git", "checkout", "mysql/go.mod")

	commitFile(t, repo, "mysql/planted.go", "package mysql\n")
	commitFile(t, repo, "cmd/interlock/planted.go", "package main\n")
	err := checkPins(t, repo)
	caught(t, err, "mysql/planted.go")
	caught(t, err, "cmd/interlock/planted.go")
}

// The command cannot require a commit whose libraries pin a lost commit, or are not tidy.
func TestPins_Repair(t *testing.T) {
	repo := clone(t)
	write(t, filepath.Join(repo, "mysql/go.mod"), read(t, filepath.Join(repo, "mysql/go.mod"))+"require go.yaml.in/yaml/v4 v4.0.0\n")
	run(t, repo, "git", "checkout", "--orphan", "squashed")
	run(t, repo, "git", "commit", "-am", "Squash the history")
	caught(t, checkPins(t, repo), "not a commit of this branch")
	pin(t, repo, 2)
	must(t, published(t, repo, t.TempDir(), "go", "install", "-n", module+"/cmd/interlock@main"))
}
