//go:build compat

package compat

import (
	"os"
	"path"
	"path/filepath"
	"slices"
	"testing"
)

// A user may upgrade only the root module. The nested modules that stay behind import its internal
// packages, and so does the command where it is a tool of the user's go.mod.
func TestNestedModules(t *testing.T) {
	last, dir := lastRelease(t), newConsumer(t, today(t))
	for _, nested := range slices.Concat(libraries[1:], []string{"cmd/interlock", "internal/harness/torture"}) {
		if !exists(filepath.Join(last.dir, nested)) {
			continue
		}
		copied, name := filepath.Join(dir, nested), path.Join(module, nested) // load checks only what is in dir
		must(t, os.CopyFS(copied, os.DirFS(filepath.Join(last.dir, nested))))
		run(t, dir, "go", "mod", "edit", "-require", name+"@v0.0.0", "-replace", name+"="+copied)
	}
	_, err := load(t, dir, module+"/...", false)
	must(t, err)
	t.Run("planted", func(t *testing.T) {
		_, err := load(t, dir, module+"/mysql", false, edit{"func Classify(", "func Classify(_ int, "})
		caught(t, err, "not enough arguments in call to errclass.Classify")
	})
}
