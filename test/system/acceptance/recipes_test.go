//go:build unix

package acceptance

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/creack/pty"

	"github.com/interlock-go/lock/test/internal/catalog"
)

// recipe is a shell command of the docs that calls interlock.
type recipe struct {
	name    string
	prelude string // the commands before it that prepare for it
	text    string
}

var (
	codeBlock      = regexp.MustCompile("(?ms)^```(\\w+)\n(.*?)^```$")
	callsInterlock = regexp.MustCompile(`(^|[\s(]|bin/)interlock [a-z-]`)
	prepares       = regexp.MustCompile(`^(export |\w+=\S*$|\w+=\$\(.*\)$|sudo install -d )`)
	comment        = regexp.MustCompile(`(^|\s+)#.*`)
	helpExamples   = regexp.MustCompile(`(?m)^Examples:\n((?:  .*\n)+)`)
	cronOrSystemd  = regexp.MustCompile(`(?m)^(?:(?:[\d*/,-]+ +){5}|ExecStart=)(.*)`)
	spacedWord     = regexp.MustCompile(`"([^",][^"]* [^"]*)"`)
	execForm       = regexp.MustCompile(`(?m)(?:ENTRYPOINT|command:) \[(.*)\]`)
)

// shellLines returns what a block has of shell commands: all of it, or the examples of a
// help text, or the commands in a crontab, a systemd unit, a Dockerfile or a pod.
func shellLines(language, block string) []string {
	scripts := []string{block}
	if language != "sh" {
		scripts = nil
		for _, m := range slices.Concat(helpExamples.FindAllStringSubmatch(block, -1), cronOrSystemd.FindAllStringSubmatch(block, -1)) {
			scripts = append(scripts, m[1])
		}
		for _, m := range execForm.FindAllStringSubmatch(block, -1) {
			scripts = append(scripts, strings.NewReplacer(`"`, "", ", ", " ").Replace(spacedWord.ReplaceAllString(m[1], "'$1'")))
		}
	}
	return strings.Split(strings.ReplaceAll(strings.Join(scripts, "\n"), "\\\n", ""), "\n")
}

func recipes(t *testing.T) (all []recipe) {
	add := func(source, text string) {
		before := len(all)
		for _, block := range codeBlock.FindAllStringSubmatch(text, -1) {
			var prelude []string
			for _, line := range shellLines(block[1], block[2]) {
				line = strings.TrimSpace(comment.ReplaceAllString(line, ""))
				r := recipe{fmt.Sprint(source, "-", len(all)-before), strings.Join(prelude, "\n"), line}
				same := func(o recipe) bool { return o.prelude == r.prelude && o.text == r.text }
				if prepares.MatchString(line) {
					prelude = append(prelude, line)
				} else if callsInterlock.MatchString(line) && !strings.HasPrefix(line, "etcdctl ") && !slices.ContainsFunc(all, same) {
					all = append(all, r)
				}
			}
		}
	}
	help, err := exec.CommandContext(t.Context(), command, "run", "--help").Output()
	must(t, err)
	add("help", "```text\n"+string(help)+"```")
	for _, pattern := range []string{"../../../README.md", "../../../docs/*.md", "../../../docs/backends/*.md"} {
		pages, err := filepath.Glob(pattern)
		must(t, err)
		for _, page := range pages {
			add(filepath.Base(page), readFile(t, page))
		}
	}
	return all
}

// TestRecipes runs each recipe as printed, but for its addresses and absolute paths.
func TestRecipes(t *testing.T) {
	t.Parallel()
	all := recipes(t)
	if len(all) < 20 {
		t.Fatalf("found only %d recipes: %q", len(all), all)
	}
	for _, r := range all {
		t.Run(r.name, func(t *testing.T) {
			t.Parallel()
			t.Log(r.text)
			r.check(t)
		})
	}
}

var (
	storeAddress = regexp.MustCompile(`(?:s3|mongodb(?:\+srv)?)://[^\s"']*|\w+://[^\s"'?]*`) // parameters of the first two name servers
	absolutePath = regexp.MustCompile(`(?m)(^|[ =]|file://)(/[\w.])`)
	jobProgram   = regexp.MustCompile(` -- (\S+)`)
	needsHolder  = regexp.MustCompile(`interlock (status|watch|break|list)\b[^|]*?(\S*)(?: \||$)`)
	needsRecord  = regexp.MustCompile(`interlock (forget|status .*--overdue) `)
	periodFlag   = regexp.MustCompile(`--once-per ('[^']*'|\S+)`)
	outputFile   = regexp.MustCompile(`(?:--html|tee) (\S+)`)
)

// localize points a script at servers of the test, and moves its paths into the
// workspace. Its PATH has only the programs that recipes may use.
func localize(w *workspace, script string) string {
	t := w.t
	urls := map[string]string{}
	urlOf := func(store string) string {
		if _, ok := stores[store]; !ok {
			t.Fatalf("the recipe needs a server for %s://", store)
		}
		if urls[store] == "" {
			d := deploy(t, stores[store], catalog.Options{Rights: []string{"+scan", "+incr"}})
			d.AwaitQuarantine(t)
			urls[store] = d.URL
		}
		return urls[store]
	}
	script = absolutePath.ReplaceAllString(script, "${1}"+w.dir+"${2}")
	script = storeAddress.ReplaceAllStringFunc(script, func(address string) string {
		if strings.HasPrefix(address, "file://"+w.dir) {
			return address
		}
		store, _, _ := strings.Cut(address, ":")
		return urlOf(strings.TrimSuffix(store, "+srv"))
	})
	script = strings.ReplaceAll(script, " -g staff ", fmt.Sprintf(" -g %d ", os.Getgid()))

	bin := filepath.Join(w.dir, "usr/local/bin")
	writeScript(t, filepath.Join(bin, "sudo"), `exec "$@"`)
	must(t, os.Symlink(command, filepath.Join(bin, "interlock")))
	for _, name := range []string{"install", "jq", "sleep", "tee"} {
		path, err := exec.LookPath(name)
		must(t, err)
		must(t, os.Symlink(path, filepath.Join(bin, name)))
	}
	if job := jobProgram.FindStringSubmatch(script); job != nil {
		path := filepath.Join(bin, job[1])
		if strings.Contains(job[1], "/") {
			path = w.path(job[1])
		}
		if _, err := os.Lstat(path); err == nil {
			t.Fatalf("the recipe's job is %s, which cannot be replaced by one that records its run", job[1])
		}
		writeScript(t, path, shortJob)
	}
	w.env = append(w.env, "PATH="+bin, "LOCK_URL="+urlOf("redis"))
	return script
}

// writeScript keeps other tests from forking meanwhile: a child that inherited the open
// file would make its execution fail with ETXTBSY.
func writeScript(t *testing.T, path, script string) {
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	writeFile(t, path, "#!/bin/sh\n"+script+"\n", 0o700)
}

// path resolves a file name of a localized script.
func (w *workspace) path(name string) string {
	return filepath.Join(w.dir, strings.TrimPrefix(name, w.dir))
}

func (r recipe) check(t *testing.T) {
	w := newWorkspace(t, "")
	if strings.Contains(r.text, "$TICKET") && !strings.Contains(r.prelude, "TICKET=") {
		r.prelude += "\nTICKET=$(interlock acquire --for 1h deploy)"
	}
	if strings.Contains(r.text, "--start-within") { // whether it is too late depends on the date
		r.text += " || { [ $? = 80 ] && " + strings.Replace(r.text, "--start-within", "--rerun --start-within", 1) + " ; }"
	}
	if strings.Contains(r.text, "break --owner") {
		r.prelude += "\nGITHUB_RUN_ID=7\ninterlock acquire --for 1h --owner 'run 7' deploy"
	}
	if strings.Contains(r.text, "--config locks.yaml") { // the page's file, with the prefix for which the users have rights
		file := codeBlock.FindStringSubmatch(readFile(t, "../../../docs/config.md"))[2]
		r.prelude += "\necho '" + strings.NewReplacer("prefix=shop&", "", "?prefix=shop\n", "\n").Replace(file) + "' >locks.yaml"
	}
	script := localize(w, r.prelude+"\n"+r.text)
	outputs := outputFile.FindAllStringSubmatch(script, -1)
	for _, m := range outputs {
		must(t, os.MkdirAll(filepath.Dir(w.path(m[1])), 0o700))
	}
	// The operator sits at a terminal, and answers yes.
	keyboard, terminal, err := pty.Open()
	must(t, err)
	defer keyboard.Close()
	defer terminal.Close()
	fmt.Fprintln(keyboard, "y")
	shell := exec.Command("bash", "-o", "pipefail", "-ec", script)
	shell.Stdin = terminal

	switch target := needsHolder.FindStringSubmatch(r.text); {
	case needsRecord.MatchString(r.text):
		period := "1h"
		if m := periodFlag.FindStringSubmatch(r.text); m != nil {
			period = strings.Trim(m[1], "'")
		}
		w.run("job", shortJob, "--once-per", period, r.text[strings.LastIndex(r.text, " ")+1:]).exits(0)
		w.start(shell).exits(0).prints("last success")
	case strings.Contains(r.text, "break --owner"):
		w.start(shell).exits(0)
		w.run("next", shortJob, "deploy").exits(0)
	case target != nil:
		name := target[2]
		if target[1] == "list" {
			name += "job"
		}
		holder := w.hold(name)
		switch p := w.start(shell); target[1] {
		case "break":
			p.exits(0)
			holder.exits(exitLost)
		case "watch":
			p.prints(watchHeld)
		case "list":
			p.exits(0).prints(name)
		default:
			p.exits(0).prints(fmt.Sprint(":", holder.cmd.Process.Pid)) // the default owner
		}
	case strings.Contains(r.text, "--shared"):
		w.start(shell).exits(0)
		if got := parseJournal(t, readFile(t, string(w.journal))); len(got) != 2 || got[0].slot != -1 {
			t.Errorf("the journal has %v, want one run as a reader", got)
		}
	case strings.Contains(r.text, "interlock run"):
		w.start(shell).exits(0)
		w.ranOnce(1, 1)
	case strings.Contains(r.text, "interlock doctor"):
		w.start(shell).exits(0, 1).prints("\n")
	default:
		loads.do(func() { w.start(shell).exits(0) })
	}
	for _, m := range outputs {
		if readFile(t, w.path(m[1])) == "" {
			t.Errorf("%s is empty", m[1])
		}
	}
}
