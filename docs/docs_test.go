// Package docs proves what the pages say: what is made from the code is as the
// code has it, the Go in them compiles, and links lead somewhere.
package docs

import (
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/interlock-go/lock/internal/testrig/expect"
)

// pages returns the paths of all pages, from this directory.
func pages(t *testing.T) []string {
	t.Helper()
	found, err := filepath.Glob("../*.md")
	if err != nil {
		t.Fatal(err)
	}
	examples, err := filepath.Glob("../examples/*/README.md")
	if err != nil {
		t.Fatal(err)
	}
	found = slices.Concat(found, examples, []string{"../examples/README.md", "../test/README.md"})
	err = filepath.WalkDir(".", func(path string, d fs.DirEntry, err error) error {
		if err == nil && filepath.Ext(path) == ".md" {
			found = append(found, path)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return found
}

func read(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return strings.ReplaceAll(string(text), "\r\n", "\n")
}

// The pages name only flags and exit codes that the command's help has.
func TestCommandHelp(t *testing.T) {
	expect.Slow(t)
	program := filepath.Join(t.TempDir(), "interlock.exe") // Windows needs the suffix
	if out, err := exec.CommandContext(t.Context(), "go", "build", expect.RaceFlag(), "-ldflags=-s -w", "-o", program, "../cmd/interlock").CombinedOutput(); err != nil {
		t.Fatalf("building the command: %v\n%s", err, out)
	}
	helps := map[string]string{}
	help := func(subcommand string) string {
		if helps[subcommand] == "" {
			out, err := exec.CommandContext(t.Context(), program, subcommand, "--help").Output()
			if err != nil {
				t.Fatalf("interlock %s --help: %v", subcommand, err)
			}
			helps[subcommand] = string(out)
		}
		return helps[subcommand]
	}

	call := regexp.MustCompile("(?m)(?:^|[`(]|bin/)interlock ([a-z][a-z-]+)([^`|\n]*)")
	flags := regexp.MustCompile(`--[a-z][a-z-]+`)
	for _, page := range pages(t) {
		for _, m := range call.FindAllStringSubmatch(read(t, page), -1) {
			own, _, _ := strings.Cut(m[2], " -- ")
			for _, flag := range flags.FindAllString(own, -1) {
				if !regexp.MustCompile(" " + flag + `[ \[]`).MatchString(help(m[1])) {
					t.Errorf("%s: interlock %s has no flag %s", page, m[1], flag)
				}
			}
		}
	}
	codes := regexp.MustCompile(`(?m)^\| (\d+) \|`).FindAllStringSubmatch(read(t, "command.md"), -1)
	if len(helps) == 0 || len(codes) == 0 {
		t.Fatalf("found %d subcommands and %d exit codes: are the patterns wrong?", len(helps), len(codes))
	}
	for _, m := range codes {
		if !strings.Contains(help("run"), " "+m[1]+"  ") {
			t.Errorf("command.md: interlock run has no exit code %s", m[1])
		}
	}
}

// TestLinks wants each link within the project to lead to a file, and to a heading or
// a declaration if it names one.
func TestLinks(t *testing.T) {
	link := regexp.MustCompile(`\]\(([^)\s]+)\)`)
	headings := make(map[string][]string)
	anchorsOf := func(page string) []string {
		if headings[page] == nil {
			headings[page] = anchors(read(t, page))
		}
		return headings[page]
	}
	for _, page := range pages(t) {
		checkURLs(t, page)
		for _, m := range link.FindAllStringSubmatch(withoutCode(read(t, page)), -1) {
			if strings.Contains(m[1], "://") {
				continue
			}
			path, anchor, _ := strings.Cut(m[1], "#")
			target := page
			if path != "" {
				target = filepath.Join(filepath.Dir(page), path)
			}
			if _, err := os.Stat(target); err != nil {
				t.Errorf("%s: link to %s: %v", page, m[1], err)
			} else if anchor != "" && !slices.Contains(anchorsOf(target), anchor) {
				t.Errorf("%s: link to %s: no such heading", page, m[1])
			}
		}
	}
}

// The pages name a release by its version or its commit, which a user finds in go.mod.
func TestPages_NumberNoRelease(t *testing.T) {
	numbered := regexp.MustCompile(`(?i)\breleases? \d+\b`)
	for _, page := range pages(t) {
		for _, found := range numbered.FindAllString(read(t, page), -1) {
			t.Errorf("%s has %q: name the version or the commit", page, found)
		}
	}
}

var fence = regexp.MustCompile("(?ms)^```(\\w*)\n(.*?)^```$")

func withoutCode(page string) string { return fence.ReplaceAllString(page, "") }

// anchors returns the page's headings as a link names them.
func anchors(page string) []string {
	var names []string
	for _, m := range regexp.MustCompile(`(?m)^#+ (.*)$`).FindAllStringSubmatch(withoutCode(page), -1) {
		name := regexp.MustCompile(`[^\p{L}\p{N}\s_-]`).ReplaceAllString(strings.ToLower(m[1]), "")
		names = append(names, strings.ReplaceAll(name, " ", "-"))
	}
	return names
}
