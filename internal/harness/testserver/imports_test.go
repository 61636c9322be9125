package testserver

import (
	"os/exec"
	"slices"
	"strings"
	"testing"
)

// TestNotLinkedIn looks at all that the module's packages import without their
// tests: neither this package and the simulator nor what only they need may be
// among that.
func TestNotLinkedIn(t *testing.T) {
	const (
		here = "github.com/interlock-go/lock/internal/harness/testserver"
		sim  = "github.com/interlock-go/lock/test/simulated/sim"
	)
	var others []string
	for _, p := range goList(t, "./...", "./mysql", "./kubernetes", "./s3", "./mongodb", "./lockotel", "./zookeeper/kerberos", "./cmd/interlock") {
		if !strings.Contains(p, "/internal/") { // what those need of them is in their imports
			others = append(others, p)
		}
	}
	seen := goList(t, append([]string{"-deps"}, others...)...)
	if len(others) < 5 || len(seen) < 100 {
		t.Fatalf("go list found %d packages with %d imports: too few to believe", len(others), len(seen))
	}
	for _, p := range seen {
		for _, banned := range []string{here, sim, "github.com/testcontainers/", "github.com/moby/", "github.com/docker/", "github.com/alicebob/"} {
			if p == banned || (strings.HasSuffix(banned, "/") && strings.HasPrefix(p, banned)) {
				t.Errorf("%s is linked into the library, the conformance suite or the command", p)
			}
		}
	}
	// The suite needs testing/synctest to set a client's clock.
	others = slices.DeleteFunc(others, func(p string) bool { return p == "github.com/interlock-go/lock/conformance" })
	if slices.Contains(goList(t, append([]string{"-deps"}, others...)...), "testing") {
		t.Error("testing is linked into the library or the command")
	}
}

// Who imports the library, or any package beside the command, does not get what only
// the command needs.
func TestToolsNotLinkedIn(t *testing.T) {
	var library []string
	for _, p := range goList(t, "./...") {
		if !strings.Contains(p, "/internal/") && !strings.Contains(p, "/cmd/") {
			library = append(library, p)
		}
	}
	if len(library) < 10 {
		t.Fatalf("go list found %d packages: too few to believe", len(library))
	}
	for _, p := range goList(t, append([]string{"-deps"}, library...)...) {
		for _, tool := range []string{"github.com/anishathalye/", "github.com/go-analyze/", "github.com/spf13/"} {
			if strings.HasPrefix(p, tool) {
				t.Errorf("%s is linked into the library", p)
			}
		}
	}
}

func goList(t *testing.T, args ...string) []string {
	t.Helper()
	list := exec.CommandContext(t.Context(), "go", append([]string{"list"}, args...)...)
	list.Dir = "../../.."
	out, err := list.CombinedOutput()
	if err != nil {
		t.Fatalf("go list: %v: %s", err, out)
	}
	return strings.Fields(string(out))
}
