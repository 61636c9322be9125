//go:build compat

package compat

import (
	"context"
	"encoding/json"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/interlock-go/lock/internal/testrig/expect"
)

const commandTimeout = time.Minute

var (
	building sync.Mutex
	commands = map[string]string{} // the programs that this run has built, by version
)

// buildCommand returns the path of v's command, built with v's own dependencies: its flags are
// parsed by one of them. The path stays the same between runs, so that go build need not link again.
func buildCommand(t *testing.T, v version) string {
	building.Lock()
	defer building.Unlock()
	if commands[v.name] == "" {
		program := filepath.Join(v.dir, "bin", "interlock-compat")
		args := []string{"go", "build", "-buildvcs=false", "-ldflags=-s", "-o", program}
		if v.dir != today(t).dir { // no other test shares these packages, so compile them quickly
			args = append(args, "-gcflags=work=-N -l -dwarf=false")
		}
		run(t, filepath.Join(v.dir, "cmd/interlock"), args...)
		commands[v.name] = program
	}
	return commands[v.name]
}

var (
	wordPattern   = regexp.MustCompile(`(?:'[^']*'|"[^"]*"|[^\s'"])+`)
	quotedPattern = regexp.MustCompile(`'([^']*)'|"([^"]*)"`)
	assignment    = regexp.MustCompile(`^\w+=`)
)

// splitLine splits a line such as "LOCK_URL=$URL status 'a b'", which omits the program.
func splitLine(line string) (env, args []string) {
	for _, word := range wordPattern.FindAllString(line, -1) {
		word = quotedPattern.ReplaceAllString(word, "$1$2")
		if len(args) == 0 && assignment.MatchString(word) {
			env = append(env, word)
		} else {
			args = append(args, word)
		}
	}
	return env, args
}

// A shell runs lines in one folder. It expands variables, even in single quotes, and never splits
// their values. $JOB is testdata/command.sh, and $TICKET is what acquire has printed last.
type shell struct {
	t    *testing.T
	dir  string
	vars map[string]string
}

// newShell returns a shell whose commands have url in LOCK_URL, unless a line has --url.
// So the release never falls back to the user's own file locks.
func newShell(t *testing.T, url string) *shell {
	job, err := filepath.Abs("testdata/command.sh")
	must(t, err)
	dir := t.TempDir()
	return &shell{t, dir, map[string]string{"URL": url, "DIR": dir, "JOB": job}}
}

// A process is a started line.
type process struct {
	*shell
	line  string
	cmd   *exec.Cmd
	stdin io.Closer
	files string // the folder with stdout, stderr and report
	ended chan struct{}
}

func (s *shell) start(program, line string) *process {
	t := s.t
	env, args := splitLine(line)
	for _, words := range [][]string{env, args} {
		for i, word := range words {
			words[i] = os.Expand(word, func(name string) string { return s.vars[name] })
		}
	}
	if !strings.Contains(line, "--url") {
		env = slices.Insert(env, 0, "LOCK_URL="+s.vars["URL"])
	}
	ctx, cancel := context.WithTimeout(t.Context(), commandTimeout)
	p := &process{shell: s, line: line, cmd: exec.CommandContext(ctx, program, args...), files: t.TempDir(), ended: make(chan struct{})}
	t.Cleanup(cancel)
	inherited := slices.DeleteFunc(os.Environ(), func(v string) bool { // see TestMain
		return !strings.HasPrefix(v, "PATH=") && !strings.HasPrefix(v, "AWS_")
	})
	report := filepath.Join(p.files, "report")
	write(t, report, "")
	stdout, err := os.Create(filepath.Join(p.files, "stdout"))
	must(t, err)
	defer stdout.Close()
	stderr, err := os.Create(filepath.Join(p.files, "stderr"))
	must(t, err)
	defer stderr.Close()
	p.cmd.Env = slices.Concat(inherited, []string{"HOME=" + s.dir, "TZ=UTC", "REPORT=" + report}, env)
	p.cmd.Dir, p.cmd.Stdout, p.cmd.Stderr = s.dir, stdout, stderr
	p.stdin, err = p.cmd.StdinPipe()
	must(t, err)
	must(t, p.cmd.Start())
	go func() {
		defer close(p.ended)
		p.cmd.Wait()
	}()
	t.Cleanup(func() { <-p.ended })
	return p
}

func (p *process) output(file string) string { return read(p.t, filepath.Join(p.files, file)) }

// environment returns the variables of each run of $JOB.
func (p *process) environment() []string {
	return strings.FieldsFunc(p.output("report"), func(r rune) bool { return r == 0 })
}

// await returns once the process has written text to the file, or has ended.
func (p *process) await(file, text string) *process {
	expect.Within(p.t, commandTimeout, "output of "+p.line, func() bool {
		select {
		case <-p.ended:
			return true
		default:
			return strings.Contains(p.output(file), text)
		}
	})
	return p
}

// wait returns the exit code.
func (p *process) wait() int {
	<-p.ended
	code := p.cmd.ProcessState.ExitCode()
	if code < 0 {
		p.t.Fatalf("%s %s did not exit by itself within %v: %v\n%s", p.cmd.Path, p.line, commandTimeout, p.cmd.ProcessState, p.output("stderr"))
	}
	if code == 0 && slices.Index(p.cmd.Args, "acquire") == 1 {
		printed := struct{ Ticket string }{strings.TrimSpace(p.output("stdout"))}
		json.Unmarshal([]byte(printed.Ticket), &printed) // without --json it changes nothing
		if printed.Ticket != "" {
			p.vars["TICKET"] = printed.Ticket
		}
	}
	return code
}

// finish lets "$JOB hold" exit with 0.
func (p *process) finish() *process {
	p.stdin.Close()
	return p
}
