//go:build unix

package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// TestManualPages: there is one for each command, with all that its --help says.
func TestManualPages(t *testing.T) {
	dir := t.TempDir()
	if out, err := exec.Command(program, "man", dir).CombinedOutput(); err != nil {
		t.Fatalf("interlock man: %v: %s", err, out)
	}
	help, err := exec.Command(program, "--help").Output()
	if err != nil {
		t.Fatal(err)
	}
	commands := regexp.MustCompile(`(?m)^  ([a-z-]+) +[A-Z]`).FindAllStringSubmatch(string(help), -1)
	if len(commands) < 8 {
		t.Fatalf("interlock --help names %q", commands)
	}
	words := func(text string) string {
		text = regexp.MustCompile(`(?m)^\.(EX|EE|PP)$`).ReplaceAllString(text, "")
		return strings.Join(strings.Fields(strings.NewReplacer(`\-`, "-", `\&`, "", `\e`, `\`, "...", "…").Replace(text)), " ")
	}
	for _, c := range commands {
		if c[1] == "help" || c[1] == "completion" { // cobra's own
			continue
		}
		page, err := os.ReadFile(filepath.Join(dir, "interlock-"+c[1]+".1"))
		if err != nil {
			t.Error(err)
			continue
		}
		help, err := exec.Command(program, c[1], "--help").Output()
		if err != nil {
			t.Fatal(err)
		}
		long, rest, _ := strings.Cut(string(help), "\nUsage:\n")
		if !strings.Contains(words(string(page)), words(long)) {
			t.Errorf("the page of interlock %s does not have the text of its --help", c[1])
		}
		for _, flag := range regexp.MustCompile(`(?m)^ +(?:-\w, )?(--[a-z-]+)`).FindAllStringSubmatch(rest, -1) {
			if !strings.Contains(words(string(page)), flag[1]) {
				t.Errorf("the page of interlock %s does not have %s", c[1], flag[1])
			}
		}
		if bad := regexp.MustCompile(`(?m)^[.'](TH|SH|PP|EX|EE|nh).*$`).ReplaceAllString(string(page), ""); regexp.MustCompile(`(?m)^[.']`).MatchString(bad) {
			t.Errorf("the page of interlock %s has a line that is taken for a command:\n%s", c[1], bad)
		}
	}
}

// TestCompletion: a shell can complete flags.
func TestCompletion(t *testing.T) {
	out, err := exec.Command(program, "__complete", "run", "--w").Output()
	if err != nil || !strings.Contains(string(out), "--wait") {
		t.Errorf("completing --w gave %q, %v", out, err)
	}
	if out, err := exec.Command(program, "completion", "bash").Output(); err != nil || len(out) < 1000 {
		t.Errorf("the script for bash has %d bytes, %v", len(out), err)
	}
}
