//go:build compat

package packaging

import (
	"fmt"
	"path"
	"path/filepath"
	"strings"
	"testing"
)

// renameInternal commits a constant of an internal package with that name. Each nested module uses it.
func renameInternal(t *testing.T, repo, name string) {
	write(t, filepath.Join(repo, "internal/planted/planted.go"), "package planted\nconst "+name+" = 1\n")
	for _, dir := range publishedModules[1:] {
		clause := path.Base(dir)
		if dir == commandModule {
			clause = "main"
		}
		write(t, filepath.Join(repo, dir, "planted.go"), fmt.Sprintf("package %s\nimport %q\nconst _ = planted.%s\n", clause, module+"/internal/planted", name))
	}
	write(t, filepath.Join(repo, "CHANGELOG.md"), changes)
	run(t, repo, "git", "add", ".")
	run(t, repo, "git", "commit", "-m", "Name the constant "+name)
}

// A dependency bot raises the root module alone. The program uses every library, and has the command as a tool.
func TestUpgrade_RootAlone_RaisesTheOtherModules(t *testing.T) {
	buildLikeArchives(t)
	repo, program := clone(t), emptyModule(t)
	commitFile(t, repo, "scripts/archives", noArchives)
	addJob(t, program, libraries...)
	upgrade := func(version string) error {
		return published(t, repo, program, "sh", "-ec", "go get "+module+"@"+version+"; go build -o job; go tool interlock --version")
	}

	renameInternal(t, repo, "First")
	release(t, repo, newVersion)
	must(t, published(t, repo, program, "sh", "-ec", "go get -tool "+path.Join(module, commandModule)+"@"+newVersion+"; go mod tidy"))
	must(t, checkRequires(t, program, newVersion))

	renameInternal(t, repo, "Second")
	release(t, repo, nextVersion)
	must(t, upgrade(nextVersion))
	must(t, checkRequires(t, program, nextVersion))

	t.Run("root alone downloads no other", func(t *testing.T) {
		dir := emptyModule(t)
		addJob(t, dir, "redis", "zookeeper")
		const script = `go get "$0"; go mod tidy; go mod download; cat go.mod go.sum; cd "$GOMODCACHE"; find cache/download/github.com/interlock-go -type f`
		out := run(t, dir, filepath.Join(repo, "scripts/local-origin"), "sh", "-ec", script, module+"@"+nextVersion)
		if !strings.Contains(out, module+"/@v/"+nextVersion+".zip") {
			t.Fatalf("the root module is not among the downloads:\n%s", out)
		}
		for _, dir := range publishedModules[1:] {
			if strings.Contains(out, path.Join(module, dir)) {
				t.Errorf("the program has got %s:\n%s", dir, out)
			}
		}
	})
	t.Run("main", func(t *testing.T) {
		renameInternal(t, repo, "Third")
		pinOnce(t, repo)
		must(t, upgrade("main"))
	})
	t.Run("planted", func(t *testing.T) {
		renameInternal(t, repo, "Fourth") // without a pin, the root requires the earlier modules
		caught(t, upgrade("main"), "undefined: planted.Third")
	})
}
