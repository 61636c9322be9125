// Package checkout runs programs and edits files in a copy of this repository, and in modules that
// use one. It serves test/release/compat and test/release/packaging.
package checkout

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"strings"
	"testing"

	"github.com/interlock-go/lock/internal/testrig/expect"
)

// Module is the path of the root module.
const Module = "github.com/interlock-go/lock"

// Libraries are the folders of the modules that users import.
var Libraries = []string{".", "mysql", "kubernetes", "s3", "mongodb", "lockotel", "zookeeper/kerberos", "storetest"}

// Root returns the working tree's folder, for a test in a folder directly below test/release.
func Root(t *testing.T) string {
	dir, err := filepath.Abs("../../..")
	expect.OK(t, err)
	return dir
}

// UseClone points the module in dir at the libraries in clone, as the README says.
func UseClone(t *testing.T, dir, clone string) {
	for _, lib := range Libraries {
		if folder := filepath.Join(clone, lib); Exists(folder) {
			name := path.Join(Module, lib)
			Run(t, dir, "go", "mod", "edit", "-require", name+"@v0.0.0", "-replace", name+"="+folder)
		}
	}
}

// Command returns a program's standard output.
func Command(ctx context.Context, dir string, args ...string) (string, error) {
	var stderr strings.Builder
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.Dir, cmd.Stderr = dir, &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w\n%s%s", strings.Join(args, " "), err, out, &stderr)
	}
	return strings.TrimSpace(string(out)), nil
}

// Run is Command for a program that must succeed.
func Run(t *testing.T, dir string, args ...string) string {
	t.Helper()
	out, err := Command(t.Context(), dir, args...)
	expect.OK(t, err)
	return out
}

// Read returns a file's content.
func Read(t *testing.T, file string) string {
	t.Helper()
	content, err := os.ReadFile(file)
	expect.OK(t, err)
	return string(content)
}

// Write creates or replaces a file, and creates its folder if needed.
func Write(t *testing.T, file, content string) {
	t.Helper()
	expect.OK(t, os.MkdirAll(filepath.Dir(file), 0o755))
	expect.OK(t, os.WriteFile(file, []byte(content), 0o644))
}

// Exists reports whether there is a file or folder at path.
func Exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// Caught checks that a guard failed on a planted break, and for the right reason.
func Caught(t *testing.T, err error, reason string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), reason) {
		t.Errorf("the guard returned %v, want a failure with %q", err, reason)
	}
}
