//go:build compat

package compat

import (
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// TestREADME runs the README's steps for a clone as printed, and then its program: as printed, and
// on Redis as its comments say.
func TestREADME(t *testing.T) {
	readme := read(t, "../../README.md")
	steps := regexp.MustCompile("(?s)## Install\n.*?```sh\n(.*?)```.*? run `(.*?)`").FindStringSubmatch(readme)
	if steps == nil {
		t.Fatal("the README has no steps under Install")
	}
	dir := t.TempDir()
	clone := filepath.Join(dir, "my clone")
	run(t, "../..", "git", "clone", "--quiet", ".", clone)
	buildLikeArchives(t)
	t.Setenv("GOBIN", dir)
	// Any lookup of our modules would need git, and so fail without a connection.
	t.Setenv("GONOPROXY", module)
	t.Setenv("GOVCS", "*:off")

	run(t, clone, "env", "GOWORK=", "sh", "-ec", steps[1])
	run(t, dir, filepath.Join(dir, "interlock"), "run", "--url", "file://"+t.TempDir(), "job", "--", "true")
	for _, program := range []string{readmeProgram(t), readmeProgramOnRedis(t)} {
		checkProgram(t, filepath.Join(dir, "example"), program, "sh", "-ec", "exec 2>&1\n"+steps[2])
	}
}

// TestREADME_PublishedModule installs the library as docs/start.md says.
func TestREADME_PublishedModule(t *testing.T) {
	install := regexp.MustCompile(`(?m)^go get .*`).FindString(read(t, "../../docs/start.md"))
	origin, err := filepath.Abs("../../scripts/local-origin")
	must(t, err)
	buildLikeArchives(t)
	checkProgram(t, t.TempDir(), readmeProgramOnRedis(t), origin, "sh", "-ec", "exec 2>&1\ngo mod init example\n"+install+"\ngo run .")
}

func readmeProgram(t *testing.T) string {
	return regexp.MustCompile(`(?ms)^package main$.*?^}$`).FindString(read(t, "../../README.md"))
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
