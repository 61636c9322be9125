//go:build compat

package compat

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock/internal/harness/testserver"
)

// exitMisuse is how the command refuses an invocation, before it has changed anything.
const exitMisuse = 64

var sample = flag.Bool("sample", false, "give the command fewer values and stores, and only parse the flags of bench and torture")

func TestCommand_ReleasedInvocations_SameResults(t *testing.T) {
	r := lastRelease(t)
	old, current := buildCommand(t, r), buildCommand(t, today(t))
	t.Parallel()
	help := readManual(t, old)
	scripts := append(writtenScripts(), help.examples(t, r)...)
	accepted, differences, played := make([][]string, len(scripts)), make([][]difference, len(scripts)), make([]bool, len(scripts))
	running := make(chan struct{}, cellsAtOnce)
	var wg sync.WaitGroup
	for i, s := range scripts {
		running <- struct{}{}
		wg.Go(func() {
			defer func() { <-running }()
			t.Run(s.name, func(t *testing.T) {
				accepted[i], differences[i] = compare(t, s, old, current)
				played[i] = true
				if refused := without(s.lines, accepted[i]); s.valid && len(refused) > 0 {
					t.Errorf("the release refuses %q", refused)
				}
				must(t, checkDifferences(differences[i], commandExceptions))
			})
		})
	}
	wg.Wait()
	if slices.Contains(played, false) { // -run has chosen some, or one has failed
		return
	}
	lines := slices.Concat(accepted...)
	t.Logf("compared %d invocations in %d scripts", len(lines), len(scripts))
	errs := []error{help.checkCoverage(lines)}
	for _, e := range commandExceptions {
		errs = append(errs, e.checkReason(changelog(t)))
		if !*sample {
			errs = append(errs, e.checkNeeded(slices.Concat(differences...)))
		}
	}
	must(t, errors.Join(errs...))
}

// A difference is what an invocation did in the release, and does not do today.
type difference struct {
	line         string
	lost, gained []string
	stderr       string // today's
}

// compare plays a script with the old program, and the lines that it accepted with the current one.
// Both find the same addresses and folders, empty.
func compare(t *testing.T, s script, old, current string) (accepted []string, differences []difference) {
	redis := testserver.NeedRedis(t, testserver.RedisOptions{Own: true, Args: strings.Fields("--user app on >secret ~* &* +@all")})
	sh := newShell(t, "redis://"+redis.Addr())
	sh.vars["ADDR"], sh.vars["VALUE"], sh.vars["PAST"] = redis.Addr(), s.value, "2024-03-27T13:47:11Z"
	var want [][]string
	for i, p := range sh.play(old, s.lines) {
		if p.wait() != exitMisuse {
			accepted, want = append(accepted, s.lines[i]), append(want, p.facts())
		}
	}

	client := goredis.NewClient(&goredis.Options{Addr: redis.Addr()})
	defer client.Close()
	must(t, errors.Join(client.FlushAll(t.Context()).Err(), os.RemoveAll(sh.dir), os.Mkdir(sh.dir, 0o755)))
	for i, p := range sh.play(current, accepted) {
		got := p.facts()
		if lost := without(want[i], got); len(lost) > 0 {
			line := strings.ReplaceAll(p.line, "$VALUE", fmt.Sprintf("%q", s.value))
			if strings.Contains(line, "$TICKET") && s.value != "" { // so that an exception can name the ticket's lock
				line += fmt.Sprintf(" # after %q", s.value)
			}
			differences = append(differences, difference{line, lost, without(got, want[i]), p.output("stderr")})
		}
	}
	return accepted, differences
}

// play returns a process for each line, once all have ended.
func (s *shell) play(program string, lines []string) (processes []*process) {
	s.vars["SELF"], s.vars["TICKET"] = program, ""
	write(s.t, filepath.Join(s.dir, "locks.yaml"), read(s.t, "testdata/locks.yaml"))
	for _, line := range lines {
		line, background := strings.CutSuffix(line, " &")
		_, args := splitLine(line)
		if *sample && (args[0] == "bench" || args[0] == "torture") {
			line += " --help"
		}
		p := s.start(program, line)
		processes = append(processes, p)
		switch {
		case background:
			p.await("stdout", "\n")
		case args[0] == "watch":
			p.await("stdout", "\n").cmd.Process.Signal(os.Interrupt)
			p.wait()
		default:
			p.wait()
		}
	}
	for _, p := range processes {
		p.finish().wait()
	}
	return processes
}

func TestCommand_PlantedBreaks_AreCaught(t *testing.T) {
	current := buildCommand(t, today(t))
	var differences []difference
	for _, planted := range []struct{ line, wrapper, lost string }{
		{"acquire --json --for 1h a", `"$real" "$@" | sed s/name/lock/`, "stdout has .name"},
		{"run a -- $JOB", `"$real" run a -- env -u LOCK_SLOT "$4"`, "COMMAND has LOCK_SLOT"},
		{"run --json a -- $JOB", `"$real" "$@" 2>&1 | sed s/pid/id/ >&2`, "stderr has started.pid"},
		{"status a", `"$real" "$@" --unknown`, "exit code 1"},
	} {
		broken := filepath.Join(t.TempDir(), "interlock")
		must(t, os.WriteFile(broken, fmt.Appendf(nil, "#!/bin/sh\nreal=%q\n%s\n", current, planted.wrapper), 0o755))
		_, differences = compare(t, script{lines: []string{planted.line}}, current, broken)
		caught(t, checkDifferences(differences, nil), "the release: "+planted.lost)
	}

	e := exception{line: "^status", fact: "^exit code", reason: "is refused"}
	must(t, errors.Join(checkDifferences(differences, []exception{e}), e.checkNeeded(differences), e.checkReason("It is refused.")))
	caught(t, checkDifferences(differences, []exception{{line: "^run"}, {fact: "^stdout"}}), "exit code 1")
	caught(t, e.checkNeeded(nil), "no invocation needs")
	caught(t, e.checkReason("It works."), "CHANGELOG.md does not say")

	help := manual{"run": run(t, ".", current, "run", "--help"), "list": "help"}
	for _, missing := range []string{"run --ttl", "run -q", `the subcommand "list"`} {
		caught(t, help.checkCoverage([]string{"run --quiet a -- $JOB --ttl"}), "no accepted invocation has "+missing)
	}
}
