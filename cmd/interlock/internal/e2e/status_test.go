//go:build unix

package e2e

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/interlock-go/lock/cmd/interlock/internal/exitcode"
)

// TestStatusListAndBreak looks at a lock from its first holder to its end.
func TestStatusListAndBreak(t *testing.T) {
	url := "--url=" + fileURL(t)
	state := func(args ...string) (states []string) {
		t.Helper()
		out, errOut, code := look(t, append(args, url, "--json")...)
		for text := range strings.Lines(out) {
			var l entryLine
			if err := json.Unmarshal([]byte(text), &l); err != nil {
				t.Fatalf("%s: %v", text, err)
			}
			states = append(states, l.Name+" "+l.State+" "+l.Owner)
		}
		if want := map[bool]int{true: exitcode.Free, false: 0}[len(states) == 0 && args[0] == "status"]; code != want {
			t.Errorf("%v: exit code %d, want %d\n%s%s", args, code, want, out, errOut)
		}
		return states
	}
	if got := append(state("status", "a"), state("list")...); got != nil {
		t.Errorf("on a new store there is %q", got)
	}
	dir := strings.TrimPrefix(url, "--url=")
	a := start(t, dir, "--owner", "old", "--ttl", "600ms", "a", "--", "sh", "-c", "echo runs; exec sleep 100")
	a.expect("runs")
	b := start(t, dir, "--owner", "young", "b", "--", "sh", "-c", "echo runs; exec sleep 100")
	b.expect("runs")
	if got := state("status", "a"); !slices.Equal(got, []string{"a held old"}) {
		t.Errorf("status: %q", got)
	}
	if got := state("list"); !slices.Equal(got, []string{"a held old", "b held young"}) {
		t.Errorf("list: %q", got)
	}
	if got := state("list", "b"); !slices.Equal(got, []string{"b held young"}) {
		t.Errorf("list with a prefix: %q", got)
	}
	if out, _, _ := look(t, "list", "-n", "1", url); !strings.Contains(out, "old") || strings.Contains(out, "young") || !strings.Contains(out, "and 1 more") {
		t.Errorf("the oldest alone: %s", out)
	}
	if _, errOut, code := look(t, "break", url, "a"); code != exitcode.Misuse || !strings.Contains(errOut, "--yes") {
		t.Errorf("break without a terminal: exit code %d\n%s", code, errOut)
	}
	if out, errOut, code := look(t, "break", "--yes", url, "a"); code != 0 || !strings.Contains(out, "old") || !strings.Contains(errOut, "revoked from") {
		t.Errorf("break: exit code %d\n%s%s", code, out, errOut)
	}
	a.mustEnd(exitcode.Lost)
	if text := a.errors(); !strings.Contains(text, "revoked by Break") {
		t.Errorf("the holder was told %s", text)
	}
	if _, errOut, code := look(t, "break", "--yes", url, "a"); code != exitcode.Free {
		t.Errorf("break of a free lock: exit code %d\n%s", code, errOut)
	}
	if _, errOut, code := look(t, "status", "--url=redsi://x", "a"); code != exitcode.Misuse {
		t.Errorf("a mistaken URL: exit code %d\n%s", code, errOut)
	}
}

func TestList_ScanFailsMidway_ShowsWhatItFoundAndFails(t *testing.T) {
	t.Parallel()
	url := fileURL(t)
	if _, err := rival(t, url).TryAcquire(t.Context(), "a"); err != nil {
		t.Fatal(err)
	}
	unreadable := filepath.Join(strings.TrimPrefix(url, "file://"), "zzz.lock")
	if err := os.Symlink(unreadable, unreadable); err != nil {
		t.Fatal(err)
	}
	out, errOut, code := look(t, "list", "--json", "--url", url)
	if code != exitcode.Unavailable || !strings.Contains(out, `"name":"a"`) || !strings.Contains(errOut, "further locks may be held") {
		t.Errorf("exit code %d\n%s%s", code, out, errOut)
	}
}
