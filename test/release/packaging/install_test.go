//go:build compat

package packaging

import (
	"fmt"
	"io/fs"
	"maps"
	"net/url"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/test/internal/checkout"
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

// kerberosURL starts a ZooKeeper that requires Kerberos, and returns its URL with a keytab.
func kerberosURL(t *testing.T) string {
	kdc := testserver.NeedKDC(t, 0)
	keytab, err := kdc.Keytab(t.Context(), "locker")
	must(t, err)
	z := testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{KDC: kdc, Settings: []string{testserver.RequireSASL}})
	return z.URL() + "&" + url.Values{"sasl": {"gssapi"}, "keytab": {keytab}, "krb5_conf": {kdc.Config}}.Encode()
}

// TestInstall releases a clone of HEAD, whose pins may be stale, and installs it in each way: at
// the tag, and from main after a later change.
func TestInstall(t *testing.T) {
	urls := map[string]string{"redis": deploy(t, "redis").URL, "mysql": deploy(t, "mysql").URL, "file": "file://" + t.TempDir()}
	urls["zookeeper/kerberos"] = kerberosURL(t)
	buildLikeArchives(t)
	repo := clone(t)
	runJob := func(t *testing.T, url string, args ...string) {
		if out := run(t, t.TempDir(), append([]string{"env", "LOCK_URL=" + url}, args...)...); out != "ran alone" {
			t.Errorf("the job on %s printed %q", url, out)
		}
	}
	// runCommand also checks that the command's version begins with version.
	runCommand := func(t *testing.T, dir, version string) {
		// With an empty environment the second run is a stranger to the first.
		const job = `env -i LOCK_URL="$1" "$0" run nightly -- /bin/echo twice; [ $? = 75 ] && echo ran alone`
		program := filepath.Join(dir, "interlock")
		for _, url := range urls {
			runJob(t, url, program, "run", "nightly", "--", "sh", "-c", job, program, url)
		}
		if out := run(t, dir, program, "--version"); !strings.HasPrefix(out, "interlock version "+version) {
			t.Errorf("--version printed %q, want %s", out, version)
		}
	}
	runArchive := func(t *testing.T, dist, version string) {
		run(t, dist, "sha256sum", "--check", "SHA256SUMS")
		name := strings.Join([]string{"interlock", version, runtime.GOOS, runtime.GOARCH}, "-")
		must(t, checkTopFolder(t, filepath.Join(dist, name+".tar.gz")))
		run(t, dist, "tar", "-xzf", name+".tar.gz")
		runCommand(t, filepath.Join(dist, name), version+",")
		if runtime.GOOS == "linux" {
			manifest := run(t, dist, "tar", "-xOf", "interlock-"+version+"-image-"+runtime.GOARCH+".tar", "./manifest.json")
			if !strings.Contains(manifest, `"RepoTags":["interlock:`+version+`"]`) {
				t.Errorf("the image is not tagged %s: %s", version, manifest)
			}
		}
	}

	if !t.Run("release", func(t *testing.T) { releaseAtSecondTry(t, repo) }) {
		return
	}
	for _, lib := range libraries {
		t.Run("go get "+path.Base(path.Join(module, lib)), func(t *testing.T) {
			dir, store := emptyModule(t), "redis"
			if urls[lib] != "" {
				store = lib
			}
			must(t, published(t, repo, dir, "go", "get", path.Join(module, lib)+"@"+newVersion))
			if lib == "storetest" {
				write(t, filepath.Join(dir, "guide_test.go"), read(t, filepath.Join(repo, lib, "guide_test.go")))
				must(t, published(t, repo, dir, "sh", "-c", "go mod tidy && go test -vet=off -run TestOneHolder"))
			} else {
				addJob(t, dir, lib, store)
				must(t, published(t, repo, dir, "sh", "-c", "go mod tidy && go build -o job"))
				runJob(t, urls[store], filepath.Join(dir, "job"))
			}
			must(t, checkRequires(t, dir, newVersion))
		})
	}
	t.Run("README of the release", func(t *testing.T) {
		bin, example := followREADME(t, repo, read(t, filepath.Join(repo, "README.md")))
		runCommand(t, bin, newVersion+",")
		must(t, checkRequires(t, example, newVersion))
	})
	t.Run("archive of the release", func(t *testing.T) { runArchive(t, filepath.Join(repo, "dist"), newVersion) })
	t.Run("main after a change", func(t *testing.T) {
		commitFile(t, repo, "redis/planted.go", "package redis\n")
		caught(t, checkPins(t, repo), newVersion+", which lacks changes to redis/planted.go")
		pinOnce(t, repo)
		for _, lib := range libraries[1:] {
			must(t, checkRequires(t, filepath.Join(repo, lib), afterNewVersion))
		}
		dir := emptyModule(t)
		must(t, published(t, repo, dir, "go", "get", module+"/mysql@main"))
		must(t, checkRequires(t, dir, afterNewVersion))
		bin := t.TempDir()
		must(t, published(t, repo, bin, "env", "GOBIN="+bin, "go", "install", module+"/cmd/interlock@main"))
		runCommand(t, bin, afterNewVersion)
	})
	t.Run("module cache", func(t *testing.T) {
		downloads := os.DirFS(filepath.Join(run(t, repo, "go", "env", "GOMODCACHE"), "cache/download"))
		for _, pattern := range []string{"", "/*", "/*/*"} {
			if left, _ := fs.Glob(downloads, module+pattern+"/@v/"+newVersion+".*"); len(left) > 0 {
				t.Errorf("an unpublished version is in the module cache: %v", left)
			}
		}
	})

	t.Run("replace with a clone", func(t *testing.T) {
		dir := emptyModule(t)
		checkout.UseClone(t, dir, checkout.Root(t))
		addJob(t, dir, libraries...)
		run(t, dir, "env", "GOPRIVATE="+module, "GOVCS=*:off", "sh", "-c", "go mod tidy && go build -o job") // needs no origin
		runJob(t, urls["mysql"], filepath.Join(dir, "job"))
	})
	t.Run("go install in a clone", func(t *testing.T) {
		bin := t.TempDir()
		run(t, checkout.Root(t), "env", "GOBIN="+bin, "go", "install", "./cmd/interlock")
		runCommand(t, bin, "")
	})
	t.Run("archive of a clone", func(t *testing.T) {
		dist := filepath.Join(t.TempDir(), "dist")
		run(t, checkout.Root(t), "env", thisPlatform, "scripts/release", dist)
		runArchive(t, dist, run(t, checkout.Root(t), "git", "describe", "--tags", "--match", "v[0-9]*", "--always", "--dirty"))
	})
	t.Run("planted", func(t *testing.T) {
		flat := filepath.Join(t.TempDir(), "flat.tar.gz")
		run(t, "testdata", "tar", "-czf", flat, ".")
		caught(t, checkTopFolder(t, flat), "outside")

		broken := clone(t)
		run(t, broken, "go", "mod", "edit", "-require", module+"@v0.0.0", "mysql/go.mod")
		run(t, broken, "go", "mod", "edit", "-replace", module+"=../..", "cmd/interlock/go.mod")
		run(t, broken, "git", "commit", "-am", "Break installation")
		caught(t, checkRequires(t, filepath.Join(broken, "mysql"), newVersion), "v0.0.0")
		caught(t, published(t, broken, emptyModule(t), "go", "get", module+"/mysql@main"), "unknown revision v0.0.0")
		caught(t, published(t, broken, t.TempDir(), "go", "install", "-n", module+"/cmd/interlock@main"), "replace directives")
	})
}

// buildLikeArchives lets all builds of a test share compiled packages with scripts/archives.
func buildLikeArchives(t *testing.T) {
	t.Setenv("CGO_ENABLED", "0")
	t.Setenv("GOFLAGS", run(t, ".", "go", "env", "GOFLAGS")+" -trimpath")
}

// checkRequires fails unless the module in dir requires modules of Interlock, and each at a
// version that begins with version.
func checkRequires(t *testing.T, dir, version string) error {
	gomod := read(t, filepath.Join(dir, "go.mod"))
	pins := pinPattern.FindAllStringSubmatch(gomod, -1)
	if len(pins) == 0 {
		return fmt.Errorf("%s requires no module of Interlock", dir)
	}
	for _, pin := range pins {
		if !strings.HasPrefix(pin[1], version) {
			return fmt.Errorf("%s requires %s, want %s", dir, pin[0], version)
		}
	}
	return nil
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

// clone returns a copy of HEAD, as main and with the tags, in which a test may commit and tag.
func clone(t *testing.T) string {
	dir := t.TempDir()
	run(t, "../../..", "git", "clone", "--shared", "--no-checkout", ".", dir)
	run(t, dir, "git", "checkout", "--force", "-B", "main", run(t, "../../..", "git", "rev-parse", "HEAD"))
	for key, value := range map[string]string{"user.name": "test", "user.email": "test@localhost", "commit.gpgsign": "false", "tag.gpgsign": "false"} {
		run(t, dir, "git", "config", key, value)
	}
	return dir
}

func commitFile(t *testing.T, repo, file, content string) {
	write(t, filepath.Join(repo, file), content)
	run(t, repo, "git", "add", file)
	run(t, repo, "git", "commit", "-m", "Write "+file)
}

// What "go mod tidy" may download for the users of some packages.
var (
	// storeImports are those of a program that takes locks on Redis.
	storeImports = []string{"redis", "redlock", "fence/redisfence", "fence/httpfence", "leader", "locktest", "evaluate"}
	storeNeeds   = []string{"github.com/redis/go-redis/v9", "golang.org/x/sys/unix", "golang.org/x/text/transform", "go.yaml.in/yaml/v4"}

	// jobImports import package once, or their tests do.
	jobImports = slices.Concat(storeImports, []string{"once", "config", "migrate"})
	jobNeeds   = slices.Concat(storeNeeds, []string{"github.com/netresearch/go-cron"})
)

// checkDownloads fails if "go mod tidy" needs more modules for a user of these packages of Interlock
// than for the packages in needs.
func checkDownloads(t *testing.T, repo string, imports, needs []string) error {
	dir := emptyModule(t)
	downloads := func() map[string]bool {
		run(t, dir, "go", "mod", "tidy")
		modules := map[string]bool{}
		for line := range strings.Lines(read(t, filepath.Join(dir, "go.sum"))) {
			if row := strings.Fields(line); !strings.HasSuffix(row[1], "/go.mod") {
				modules[row[0]] = true
			}
		}
		return modules
	}
	checkout.UseClone(t, dir, repo)
	addJob(t, dir, imports...)
	extra := downloads()

	must(t, os.Remove(filepath.Join(dir, "imports.go")))
	write(t, filepath.Join(dir, "main.go"), `package main; import (_ "`+strings.Join(needs, `"; _ "`)+`")`)
	for name := range downloads() {
		delete(extra, name)
	}
	if len(extra) > 0 {
		return fmt.Errorf("a user of Redis also downloads %v", slices.Sorted(maps.Keys(extra)))
	}
	return nil
}

func TestRedisUserDownloads(t *testing.T) {
	must(t, checkDownloads(t, checkout.Root(t), storeImports, storeNeeds))
	must(t, checkDownloads(t, checkout.Root(t), jobImports, jobNeeds))
	t.Run("planted", func(t *testing.T) {
		repo := clone(t)
		write(t, filepath.Join(repo, "redis/planted_test.go"), `package redis; import _ "github.com/jackc/pgx/v5"`)
		caught(t, checkDownloads(t, repo, storeImports, storeNeeds), "github.com/jackc/pgx/v5")
	})
}
