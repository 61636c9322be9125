//go:build unix

package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/interlock-go/lock/cmd/interlock/internal/exitcode"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

const configText = `lockers:
  unset:    {url: "redis://:${NO_SUCH_PASSWORD}@127.0.0.1:1", purpose: efficiency}
  weak:     {url: "memory://a", purpose: correctness}
  weakpair: {url: "memory://a", second_url: "memory://b", purpose: correctness}
  plain:    {url: "file://${DIR}/a", purpose: efficiency}
  fenced:   {url: "memory://a", purpose: correctness, fencing: volatile}
  moving:   {url: "file://${DIR}/a", second_url: "file://${DIR}/b", purpose: efficiency, copy_records: [nightly]}
  step:     {url: "memory://a?token_base=${A:-0}", second_url: "memory://b?token_base=${B:-0}", purpose: "${FOR:-correctness}", fencing: "${LEVEL:-volatile}"}
  env:      {url: "${LOCK_URL:-memory://c}?owner=me", second_url: "${LOCK_SECOND_URL:-}", purpose: efficiency}
`

// checkScript runs a shell script in a folder where the file f has configText.
func checkScript(t *testing.T, script string, code int, says ...string) {
	t.Helper()
	dir := t.TempDir()
	cmd := command(t)
	expect.OK(t, os.WriteFile(filepath.Join(dir, "f"), []byte(configText), 0o600))
	expect.OK(t, os.Symlink(cmd.Path, filepath.Join(dir, "interlock")))
	cmd.Path, cmd.Args, cmd.Dir = "/bin/sh", []string{"sh", "-c", "unset LOCK_URL; " + script}, dir
	cmd.Env = append(cmd.Env, "DIR="+dir, "PATH="+dir+":"+os.Getenv("PATH"))
	out, err := cmd.CombinedOutput()
	ok := cmd.ProcessState.ExitCode() == code && !strings.Contains(string(out), "hunter2")
	for _, text := range says {
		ok = ok && strings.Contains(string(out), text)
	}
	if !ok {
		t.Errorf("%s: got %v, want exit code %d and %q in:\n%s", script, err, code, says, out)
	}
}

func TestArguments_Config_WhereverURLIs(t *testing.T) {
	args := map[string]string{
		"run": "n -- true", "acquire": "--for 1m n", "extend": "--for 1m ilk1", "release": "ilk1",
		"status": "n", "watch": "n", "break": "--yes n", "forget": "n", "copy-records": "n",
	}
	for _, cmd := range newRoot(new(int)).Commands() {
		if cmd.Flag("url") == nil {
			continue
		}
		name, locker, code := cmd.Name(), "weak", exitcode.Misuse
		switch name {
		case "copy-records":
			locker = "weakpair"
		case "doctor":
			code = exitcode.Findings
		}
		checkScript(t, "interlock "+name+" --config f --locker "+locker+" "+args[name], code, `locker "`+locker+`": purpose correctness`)
		checkScript(t, "interlock "+name+" --config f --locker plain --url memory://a "+args[name], exitcode.Misuse, "cannot be combined")
	}
}

func TestArguments_Config(t *testing.T) {
	const run = "interlock run --config f --locker "
	for _, c := range []struct {
		script string
		code   int
		says   string
	}{
		{run + "fenced n -- printenv LOCK_TOKEN", 0, ""},
		{run + "fenced --once-per 1h n -- printenv LOCK_TOKEN", 0, ""},
		{run + "fenced --shared n -- true", 64, "no fencing token"},
		{run + "unset --json n -- true", 64, `line 2: locker \"unset\"`},
		{run + "'' n -- true", 64, "has no locker"},
		{run + "plain --locker fenced n -- true", 64, "choose one"},
		{run + "plain --second-url memory://b n -- true", 64, "cannot be combined"},
		{run + "redis://:hunter2@h n -- true", 64, "has no locker"},
		{"interlock run --config f n -- true", 64, "choose one"},
		{"interlock run --config= n -- true", 64, "empty"},
		{"interlock run --locker plain n -- true", 64, "requires --config"},
		{"interlock list --config none", 64, "no such file"},
		{"interlock list --config redis://:hunter2@h", 64, "not a URL"},
		{"grep -e lockers -e plain f | interlock list --config /dev/stdin", 0, ""},

		{"LOCK_SECOND_URL=redis://:hunter2@h " + run + "plain n -- true", 64, "LOCK_SECOND_URL names a store"},
		{"LOCK_URL=memory://x " + run + "plain n -- true", 0, "LOCK_URL is ignored"},
		{"LOCK_URL=memory://x " + run + "plain n -- interlock run m -- true", 64, "pass --config"},
		{"LOCK_URL=memory://x " + run + "plain --export-url n -- interlock run n -- true", 75, ""},
		{"LOCK_URL=file://$DIR/a LOCK_SECOND_URL=file://$DIR/b " + run + "env n -- " + run + "env n -- true", 75, ""},
		{run + "moving n -- env LOCK_SECOND_URL= interlock run --url file://$DIR/b n -- true", 75, ""},
		{"interlock run --url file://$DIR/b m -- " + run + "moving n -- interlock run m -- true", 75, ""},
		{run + "moving n -- " + run + "fenced n -- true", 0, ""},

		{"interlock acquire --config f --locker moving --for 1m n", 64, `"moving" has a second_url`},
		{"interlock release --config f --locker plain n", 64, "interlock break --config f --locker plain --owner"},
		{run + "plain --once-per 1d nightly -- true; interlock copy-records --config f --locker moving", 0, "nightly: copied"},
		{run + "plain --once-per 1d nightly -- true; interlock doctor --config f --locker moving", 1, "copy-records --config f --locker moving nightly"},
		{"interlock doctor --config f --locker step", 1, "set token_base=200000000000000"},
		{"FOR=efficiency LEVEL=none interlock doctor --config f --locker step", 0, "set token_base=200000000000000"},
		{"B=200000000000000 interlock doctor --config f --locker step", 0, "suffices"},
		{"A=200000000000000 interlock doctor --config f --locker step", 0, "suffices"},
		{"NO_SUCH_PASSWORD=hunter2 interlock bench --config f --locker unset --locker fenced --rounds 1 --for 5ms", 69, "unset failed"},
		{"interlock __complete run --config f --locker ''", 0, "plain\nfenced\n"},
	} {
		checkScript(t, c.script, c.code, c.says)
	}
}

func TestArguments_Config_GoesOnAfterBadEntry(t *testing.T) {
	checkScript(t, "interlock doctor --config f", exitcode.Misuse, "NO_SUCH_PASSWORD", `! locker "weak": purpose`, `! locker "weakpair": purpose`, `(locker "env")`)
	checkScript(t, "interlock doctor --config f --json", exitcode.Misuse, `{"locker":"weak","store":"memory"`, `{"locker":"moving","store":"both"`)
	checkScript(t, "LOCK_SECOND_URL=memory://d interlock bench --config f --locker unset --locker fenced --locker env --rounds 1 --for 5ms --json",
		exitcode.Misuse, "NO_SUCH_PASSWORD", `"fenced"`, `"env"`, `"env.second_url"`)
}
