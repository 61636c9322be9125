//go:build compat

package compat

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// A manual has a program's help for each subcommand, such as "", "run" and "completion bash".
type manual map[string]string

var (
	subcommandList = regexp.MustCompile(`(?s)Available Commands:\n(.*?)\n\n`)
	flagLine       = regexp.MustCompile(`(?m)^  (?:(-\w), |    )(--[\w-]+)`)
	// An example ends where the shell or Markdown takes over, and before COMMAND.
	examplePattern = regexp.MustCompile("(?m)(?:^[ \t]*|[`(/]|[$'0-9] )interlock ((?:'[^'\n]*'|[^`|#<>);&\n])+)")
	arrayPattern   = regexp.MustCompile(`\["interlock", .*"\]`)
	addressPattern = regexp.MustCompile(`[\w+]+://[^\s'"]*|\bURL\b`)
	urlFlagPattern = regexp.MustCompile(`--url[ =]\S+`)
	htmlPattern    = regexp.MustCompile(`--html[ =]\S+`)
)

func readManual(t *testing.T, program string) manual {
	m := manual{}
	for queue := []string{""}; len(queue) > 0; queue = queue[1:] {
		name := queue[0]
		m[name] = run(t, ".", slices.Concat([]string{program}, strings.Fields(name), []string{"--help"})...)
		if list := subcommandList.FindStringSubmatch(m[name]); list != nil {
			for line := range strings.Lines(list[1]) {
				queue = append(queue, strings.TrimSpace(name+" "+strings.Fields(line)[0]))
			}
		}
	}
	if !slices.Contains(m.flags("run"), "--url") {
		t.Fatalf("cannot find run --url in the help of %s", program)
	}
	return m
}

// flags returns the long and short flags of a subcommand.
func (m manual) flags(name string) (flags []string) {
	for _, match := range flagLine.FindAllStringSubmatch(m[name], -1) {
		flags = append(flags, strings.Fields(match[1]+" "+match[2])...)
	}
	return flags
}

// checkCoverage fails for each subcommand and flag that none of the lines has.
func (m manual) checkCoverage(lines []string) error {
	used := map[string][]string{}
	for _, line := range lines {
		line, _, _ = strings.Cut(line, " -- ")
		_, args := splitLine(line)
		name := ""
		for i, arg := range args {
			if longer := strings.Join(args[:i+1], " "); m[longer] != "" {
				name = longer
			}
			args[i], _, _ = strings.Cut(arg, "=")
		}
		used[name] = append(used[name], args...)
	}
	var errs []error
	for _, name := range slices.Sorted(maps.Keys(m)) {
		if used[name] == nil {
			errs = append(errs, fmt.Errorf("no accepted invocation has the subcommand %q", name))
		}
		for _, flag := range m.flags(name) {
			// Cobra adds the help flags to every subcommand alike.
			if (name == "" || flag != "-h" && flag != "--help") && !slices.Contains(used[name], flag) {
				errs = append(errs, fmt.Errorf("no accepted invocation has %s %s", name, flag))
			}
		}
	}
	return errors.Join(errs...)
}

// examples returns a script for each example in the help and the pages of a release.
func (m manual) examples(t *testing.T, v version) (scripts []script) {
	texts := append(slices.Collect(maps.Values(m)), read(t, filepath.Join(v.dir, "README.md")))
	must(t, fs.WalkDir(os.DirFS(v.dir), "docs", func(path string, _ fs.DirEntry, err error) error {
		if strings.HasSuffix(path, ".md") {
			texts = append(texts, read(t, filepath.Join(v.dir, path)))
		}
		return err
	}))
	for i, line := range m.examplesIn(strings.Join(texts, "\n")) {
		s := script{name: fmt.Sprint("example-", i), lines: []string{line}}
		if strings.Contains(line, "$TICKET") {
			s.lines = []string{"acquire --for 1h deploy", line}
		}
		scripts = append(scripts, s)
	}
	if len(scripts) == 0 {
		t.Fatal("found no example")
	}
	return scripts
}

// examplesIn returns the invocations in a text, with the test's own store, COMMAND and files.
func (m manual) examplesIn(text string) (lines []string) {
	text = arrayPattern.ReplaceAllStringFunc(text, strings.NewReplacer(`["interlock", `, "\ninterlock ", `",`, `"`, `]`, "").Replace)
	text = regexp.MustCompile(`"([\w-]+)"`).ReplaceAllString(strings.ReplaceAll(text, "\\\n", ""), "$1")
	for _, match := range examplePattern.FindAllStringSubmatch(text, -1) {
		line, _, hasCommand := strings.Cut(strings.TrimSpace(match[1]), " -- ")
		name, _, _ := strings.Cut(line, " ")
		if name == "" || m[name] == "" || strings.ContainsAny(line, "[…") || name == "run" && !hasCommand {
			continue // prose, or a synopsis
		}
		line = addressPattern.ReplaceAllLiteralString(line, "$URL")
		line = urlFlagPattern.ReplaceAllLiteralString(line, "--url $URL")
		line = htmlPattern.ReplaceAllString(line, "--html page.html")
		lines = append(lines, line+map[string]string{
			"run":     " -- $JOB",
			"break":   " --yes", // there is no terminal
			"bench":   " --rounds 1 --for 10ms",
			"torture": " --seed 1 --for 1s",
		}[name])
	}
	slices.Sort(lines)
	return slices.Compact(lines)
}

func TestCommand_Examples_UseOnlyOwnStoreAndJob(t *testing.T) {
	got := manual{"run": "help", "doctor": "help", "acquire": "help"}.examplesIn(`
Then interlock run ends.
  interlock run [flags] NAME -- COMMAND
0 3 * * *  LOCK_URL='redis://a' /bin/interlock run --once-per '0 3 * * *' a -- /bin/job || true
  command: ["interlock", "run", "--once-per", "0 4 * * *", "b", "--", "/bin/job"]
TICKET=$(interlock acquire --for 1h c)
$ interlock doctor 'mysql+table://a?b&c' file:// | tee log # comment`)
	want := []string{"acquire --for 1h c", "doctor '$URL' $URL", `run --once-per "0 4 * * *" b -- $JOB`, "run --once-per '0 3 * * *' a -- $JOB"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
