//go:build compat

package packaging

import (
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// requirement matches such a line in a go.mod, and captures the module and its version.
var requirement = regexp.MustCompile(`(?m)^(?:\t|require )(\S+) (v\S+)( // indirect)?$`)

// The tests run in the workspace. A user gets the versions that a module's own go.mod names.
func TestRequirements_EachModule_NamesWhatIsTested(t *testing.T) {
	tested := map[string]string{}
	for line := range strings.Lines(run(t, "../../..", "env", "GOWORK=", "go", "list", "-deps", "-test", "-f", "{{with .Module}}{{.Path}} {{.Version}}{{end}}", "work")) {
		name, version, _ := strings.Cut(strings.TrimSpace(line), " ")
		tested[name] = version
	}
	compared := 0
	for _, dir := range publishedModules {
		for _, m := range requirement.FindAllStringSubmatch(read(t, filepath.Join("../../..", dir, "go.mod")), -1) {
			if tested[m[1]] == "" { // one of ours, or only for another system
				continue
			}
			compared++
			if tested[m[1]] != m[2] {
				t.Errorf("%s/go.mod requires %s %s, but the tests run with %s", dir, m[1], m[2], tested[m[1]])
			}
		}
	}
	if compared == 0 {
		t.Error("found no requirement")
	}
}

func TestRequirements_Root_NamesEachPublishedModule(t *testing.T) {
	gomod := read(t, "../../../go.mod")
	for _, dir := range publishedModules[1:] {
		if !strings.Contains(gomod, path.Join(module, dir)+" v") {
			t.Errorf("go.mod does not require %s: see internal/samerelease", dir)
		}
	}
}

// These commands add to go.work.sum what it lacks.
func TestRequirements_OrdinaryCommands_LeaveTheCloneClean(t *testing.T) {
	repo := clone(t)
	const commands = "go doc; go doc Open; go doc redis.New; go list -m -e all; go list -deps -test work; go mod graph"
	run(t, repo, "env", "GOWORK=", "GONOPROXY="+module, "GOVCS=*:off", "sh", "-ec", commands)
	if changed := run(t, repo, "git", "status", "--porcelain"); changed != "" {
		t.Errorf("run %q, and commit the changes:\n%s", commands, changed)
	}
}
