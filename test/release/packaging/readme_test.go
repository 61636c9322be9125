//go:build compat

package packaging

import (
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

func TestREADME(t *testing.T) {
	repo := filepath.Join(t.TempDir(), "my clone")
	run(t, "../../..", "git", "clone", "--quiet", ".", repo)
	buildLikeArchives(t)
	followREADME(t, repo, read(t, "../../../README.md"))
}

// followREADME runs the steps to install as printed, and then the README's program: as printed, and
// on Redis as its comments say. It returns the folders of the command and of the program.
//
// Before the first release the steps begin in the clone repo. After it they begin in an empty
// folder, and get the modules from repo as if it were published.
func followREADME(t *testing.T, repo, readme string) (bin, example string) {
	steps := regexp.MustCompile("(?s)## Install\n.*?```sh\n(.*?)```.*? run `(.*?)`").FindStringSubmatch(readme)
	if steps == nil {
		t.Fatal("the README has no steps under Install")
	}
	bin = t.TempDir()
	t.Setenv("GOBIN", bin)
	// Any lookup of our modules would need git, and so fail without a connection.
	start, shell := repo, []string{"env", "GOWORK=", "GONOPROXY=" + module, "GOVCS=*:off", "sh", "-ec"}
	if strings.Contains(steps[1], "go get ") {
		start, shell = t.TempDir(), []string{filepath.Join(repo, "scripts/local-origin"), "sh", "-ec"}
	}

	example = run(t, start, append(shell, steps[1]+"pwd")...)
	run(t, bin, filepath.Join(bin, "interlock"), "run", "--url", "file://"+t.TempDir(), "job", "--", "true")
	for _, program := range []string{readmeProgram(t), readmeProgramOnRedis(t)} {
		checkProgram(t, example, program, append(shell, "exec 2>&1\n"+steps[2])...)
	}
	return bin, example
}

// TestREADME_PublishedModule installs the library as docs/start.md says.
func TestREADME_PublishedModule(t *testing.T) {
	install := regexp.MustCompile(`(?m)^go get .*`).FindString(read(t, "../../../docs/start.md"))
	origin, err := filepath.Abs("../../../scripts/local-origin")
	must(t, err)
	buildLikeArchives(t)
	checkProgram(t, t.TempDir(), readmeProgramOnRedis(t), origin, "sh", "-ec", "exec 2>&1\ngo mod init example\n"+install+"\ngo run .")
}

func readmeProgram(t *testing.T) string {
	return regexp.MustCompile(`(?ms)^package main$.*?^}$`).FindString(read(t, "../../../README.md"))
}

func readmeProgramOnRedis(t *testing.T) string {
	return strings.NewReplacer("lock/memory", "lock/redis", "memory://", deploy(t, "redis").URL).Replace(readmeProgram(t))
}

func checkProgram(t *testing.T, dir, program string, command ...string) {
	t.Helper()
	write(t, filepath.Join(dir, "main.go"), program)
	if out := run(t, dir, command...); !strings.HasSuffix(out, "holding the lock") {
		t.Errorf("the program did not report its lock:\n%s", out)
	}
}
