//go:build compat

package compat

import (
	"fmt"
	"maps"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
)

// published runs a command in dir as if the HEAD of repo were on the git host.
func published(t *testing.T, repo, dir string, args ...string) error {
	_, err := command(t.Context(), dir, append([]string{filepath.Join(repo, "scripts/local-origin")}, args...)...)
	return err
}

func emptyModule(t *testing.T) string {
	dir := t.TempDir()
	run(t, dir, "go", "mod", "init", "consumer")
	return dir
}

// addJob writes a program into dir that imports these packages of Interlock.
func addJob(t *testing.T, dir string, imports ...string) {
	must(t, os.CopyFS(dir, os.DirFS("testdata/job")))
	lines := []string{"package main"}
	for _, p := range imports {
		lines = append(lines, fmt.Sprintf("import _ %q", path.Join(module, p)))
	}
	write(t, filepath.Join(dir, "imports.go"), strings.Join(lines, "\n"))
}

func TestInstall(t *testing.T) {
	repo := today(t).dir
	urls := map[string]string{"redis": deploy(t, "redis").URL, "mysql": deploy(t, "mysql").URL, "file": "file://" + t.TempDir()}
	runJob := func(t *testing.T, url string, args ...string) {
		if out := run(t, t.TempDir(), append([]string{"env", "LOCK_URL=" + url}, args...)...); out != "ran alone" {
			t.Errorf("the job on %s printed %q", url, out)
		}
	}
	runProgram := func(t *testing.T, dir, store string) {
		must(t, published(t, repo, dir, "go", "mod", "tidy"))
		must(t, published(t, repo, dir, "go", "build", "-o", "job"))
		runJob(t, urls[store], filepath.Join(dir, "job"))
	}
	runCommand := func(t *testing.T, dir string) {
		// With an empty environment the second run is a stranger to the first.
		const job = `env -i LOCK_URL="$1" "$0" run nightly -- /bin/echo twice; [ $? = 75 ] && echo ran alone`
		program := filepath.Join(dir, "interlock")
		for _, url := range urls {
			runJob(t, url, program, "run", "nightly", "--", "sh", "-c", job, program, url)
		}
	}

	for _, lib := range libraries {
		t.Run("go get "+path.Base(path.Join(module, lib)), func(t *testing.T) {
			dir, store := emptyModule(t), "redis"
			if urls[lib] != "" {
				store = lib
			}
			must(t, published(t, repo, dir, "go", "get", path.Join(module, lib)))
			if lib == "storetest" {
				write(t, filepath.Join(dir, "guide_test.go"), read(t, filepath.Join(repo, lib, "guide_test.go")))
				must(t, published(t, repo, dir, "go", "mod", "tidy"))
				must(t, published(t, repo, dir, "go", "test", "-vet=off", "-run", "TestOneHolder"))
				return
			}
			addJob(t, dir, lib, store)
			runProgram(t, dir, store)
		})
	}
	t.Run("replace with a clone", func(t *testing.T) {
		dir := emptyModule(t)
		useClone(t, dir, today(t))
		addJob(t, dir, libraries...)
		run(t, dir, "env", "GOPRIVATE="+module, "GOVCS=*:off", "go", "mod", "tidy") // needs no origin
		runProgram(t, dir, "mysql")
	})
	t.Run("go install latest", func(t *testing.T) {
		bin := t.TempDir()
		must(t, published(t, repo, bin, "env", "GOBIN="+bin, "go", "install", module+"/cmd/interlock@latest"))
		runCommand(t, bin)
	})
	t.Run("go install in a clone", func(t *testing.T) {
		bin := t.TempDir()
		run(t, repo, "env", "GOBIN="+bin, "go", "install", "./cmd/interlock")
		runCommand(t, bin)
	})
	t.Run("archive", func(t *testing.T) {
		dist := filepath.Join(t.TempDir(), "dist")
		run(t, repo, "env", "PLATFORMS="+runtime.GOOS+"/"+runtime.GOARCH, "scripts/release", dist)
		run(t, dist, "sha256sum", "--check", "SHA256SUMS")
		archives, _ := filepath.Glob(filepath.Join(dist, "*.tar.gz"))
		if len(archives) != 1 {
			t.Fatalf("archives for one platform: %v", archives)
		}
		must(t, checkTopFolder(t, archives[0]))
		run(t, dist, "tar", "-xzf", archives[0])
		runCommand(t, strings.TrimSuffix(archives[0], ".tar.gz"))
	})
	t.Run("planted", func(t *testing.T) {
		flat := filepath.Join(t.TempDir(), "flat.tar.gz")
		run(t, "testdata", "tar", "-czf", flat, ".")
		caught(t, checkTopFolder(t, flat), "outside")

		broken := clone(t)
		run(t, broken, "go", "mod", "edit", "-require", module+"@v0.0.0", "mysql/go.mod")
		run(t, broken, "go", "mod", "edit", "-replace", module+"=../..", "cmd/interlock/go.mod")
		run(t, broken, "git", "commit", "-am", "Break installation")
		caught(t, published(t, broken, emptyModule(t), "go", "get", module+"/mysql"), "unknown revision v0.0.0")
		caught(t, published(t, broken, t.TempDir(), "go", "install", "-n", module+"/cmd/interlock@latest"), "replace directives")
	})
}

func checkTopFolder(t *testing.T, archive string) error {
	top := strings.TrimSuffix(filepath.Base(archive), ".tar.gz") + "/"
	for entry := range strings.FieldsSeq(run(t, ".", "tar", "-tzf", archive)) {
		if !strings.HasPrefix(entry, top) {
			return fmt.Errorf("the archive has %s outside %s", entry, top)
		}
	}
	return nil
}

// clone returns a copy of HEAD in which a test may commit.
func clone(t *testing.T) string {
	dir := t.TempDir()
	run(t, dir, "git", "init")
	write(t, filepath.Join(dir, ".git/objects/info/alternates"), run(t, "../..", "git", "rev-parse", "--path-format=absolute", "--git-path", "objects"))
	run(t, dir, "git", "reset", "--hard", run(t, "../..", "git", "rev-parse", "HEAD"))
	for key, value := range map[string]string{"user.name": "test", "user.email": "test@localhost", "commit.gpgsign": "false"} {
		run(t, dir, "git", "config", key, value)
	}
	return dir
}

func TestPins(t *testing.T) {
	check := func(repo string) error {
		_, err := command(t.Context(), repo, "scripts/pin", "--check")
		return err
	}
	t.Run("current", func(t *testing.T) { must(t, check("../..")) })
	t.Run("planted", func(t *testing.T) {
		repo := clone(t)
		commit := func(file, content string) {
			write(t, filepath.Join(repo, file), content)
			run(t, repo, "git", "add", file)
			run(t, repo, "git", "commit", "-m", "Add "+file)
		}
		commit("redis/planted.go", "package redis\n")
		caught(t, check(repo), "redis/planted.go")
		run(t, repo, "scripts/pin")

		commit("redis/planted_test.go", "package redis\n")
		commit("cmd/interlock/planted.go", "package main\n")
		commit("docs/planted.md", "")
		must(t, check(repo))

		commit("mysql/planted.go", "package mysql\n")
		caught(t, check(repo), "mysql/planted.go")
		run(t, repo, "git", "checkout", "--orphan", "squashed")
		run(t, repo, "git", "commit", "-m", "Squash the history")
		caught(t, check(repo), "not a commit of this branch")
	})
}

// checkDownloads fails if "go mod tidy" needs more modules for a user of Redis locks than for go-redis.
func checkDownloads(t *testing.T, v version) error {
	dir := emptyModule(t)
	downloads := func() map[string]bool {
		run(t, dir, "go", "mod", "tidy")
		modules := map[string]bool{}
		for _, row := range readTable(t, filepath.Join(dir, "go.sum")) {
			if !strings.HasSuffix(row[1], "/go.mod") {
				modules[row[0]] = true
			}
		}
		return modules
	}
	useClone(t, dir, v)
	addJob(t, dir, "redis", "redlock", "fence/redisfence", "fence/httpfence", "config", "leader", "locktest", "evaluate", "migrate")
	extra := downloads()

	must(t, os.Remove(filepath.Join(dir, "imports.go")))
	write(t, filepath.Join(dir, "main.go"), `package main; import (_ "github.com/redis/go-redis/v9"; _ "golang.org/x/sys/unix")`)
	for name := range downloads() {
		delete(extra, name)
	}
	if len(extra) > 0 {
		return fmt.Errorf("a user of Redis also downloads %v", slices.Sorted(maps.Keys(extra)))
	}
	return nil
}

func TestRedisUserDownloads(t *testing.T) {
	must(t, checkDownloads(t, today(t)))
	t.Run("planted", func(t *testing.T) {
		repo := clone(t)
		write(t, filepath.Join(repo, "redis/planted_test.go"), `package redis; import _ "github.com/jackc/pgx/v5"`)
		caught(t, checkDownloads(t, version{dir: repo}), "github.com/jackc/pgx/v5")
	})
}
