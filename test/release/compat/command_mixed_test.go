//go:build compat

package compat

import (
	"os"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
)

func TestCommand_OldAndNewHosts_ShareJobsAndTickets(t *testing.T) {
	old, current := buildCommand(t, lastRelease(t)), buildCommand(t, today(t))
	t.Parallel()
	// One store for each implementation of tickets.
	setups := []struct{ name, query string }{
		{"redis", "?fencing=counter"}, {"redlock", "?quarantine=off&node_timeout=1s&max_ttl=3h"}, {"etcd", ""}, {"postgres-table", ""},
	}
	if *sample {
		setups = setups[:1]
	}
	for _, setup := range setups {
		t.Run(setup.name, func(t *testing.T) {
			url := urlOf(setup.name, setup.query)(t).address
			var wg sync.WaitGroup // the checks mostly wait
			defer wg.Wait()
			for name, check := range map[string]func(*shell){
				"job":        func(s *shell) { checkSharedJob(s, old, current) },
				"old-ticket": func(s *shell) { checkSharedTicket(s, old, current) },
				"new-ticket": func(s *shell) { checkSharedTicket(s, current, old) },
				"break-old":  func(s *shell) { checkBreakOfStep(s, old, old, current) },
				"break-new":  func(s *shell) { checkBreakOfStep(s, current, old, current) },
			} {
				wg.Go(func() {
					t.Run(name, func(t *testing.T) {
						s := newShell(t, url)
						s.vars["NAME"] = name
						check(s)
					})
				})
			}
		})
	}
}

// checkSharedJob runs one job on a host with --lock and --start-within, and on one without.
func checkSharedJob(s *shell, old, current string) {
	const (
		plain  = "run --json --once-per 24h $NAME --scheduled "
		inTime = "run --json --once-per 24h --lock db --start-within 876000h $NAME --scheduled "
		late   = "run --json --once-per 24h --lock db --start-within 1h $NAME --scheduled "
	)
	first := s.hold(old, plain+"2024-01-01")
	s.start(current, inTime+"2024-01-01 -- $JOB").skips(75)
	s.start(current, late+"2024-01-01 -- $JOB").skips(75)
	waiter := s.start(current, inTime+"2024-01-01 --wait 1m -- $JOB").await("stderr", `"blocked"`)
	first.finish().exits(0)
	waiter.skips(0)
	s.start(current, late+"2024-01-01 -- $JOB").skips(0)

	second := s.hold(current, inTime+"2024-01-02")
	s.start(old, plain+"2024-01-02 -- $JOB").skips(75)
	s.start(old, "run db -- $JOB").skips(75)
	waiter = s.start(old, plain+"2024-01-02 --wait 1m -- $JOB").await("stderr", `"blocked"`)
	second.finish().exits(0, "LOCK_NAME="+s.vars["NAME"], "LOCK_PREVIOUS=2024-01-01T00:00:00Z")
	waiter.skips(0)

	// A period that the new host fails, misses or cannot begin is left to the old one.
	s.start(current, inTime+"2024-01-03 --wait 1m -- $JOB exit 3").exits(3)
	s.start(current, late+"2024-01-03 -- $JOB").skips(80)
	db := s.hold(old, "run db")
	s.start(current, inTime+"2024-01-03 -- $JOB").skips(75)
	db.finish().exits(0)
	third := s.start(old, plain+"2024-01-03 --wait 1m -- $JOB")
	third.exits(0, "LOCK_PREVIOUS=2024-01-02T00:00:00Z")

	if a, b, c := first.token(), second.token(), third.token(); a != 0 && (a >= b || b >= c) {
		s.t.Errorf("the job's tokens do not grow: %d, %d, %d", a, b, c)
	}
}

// checkSharedTicket has one version make a ticket, and both use it.
func checkSharedTicket(s *shell, maker, other string) {
	s.start(maker, "acquire --for 1h $NAME").exits(0)
	s.start(other, "run $NAME -- $JOB").skips(75)
	s.start(other, "extend --for 2h $TICKET").exits(0)
	first := s.hold(other, "run --ticket $TICKET")
	s.start(maker, "run --ticket $TICKET --wait 0s -- $JOB").skips(75)
	first.finish().exits(0, "LOCK_NAME="+s.vars["NAME"])
	second := s.start(maker, "run --ticket $TICKET -- $JOB")
	second.exits(0, "LOCK_NAME="+s.vars["NAME"])
	if first.token() != second.token() {
		s.t.Errorf("the steps of one ticket have the tokens %d and %d", first.token(), second.token())
	}
	s.start(other, "release $TICKET").exits(0)
	s.start(maker, "run --ticket $TICKET -- $JOB").skips(79)
	s.start(maker, "run $NAME -- $JOB").exits(0)
}

// checkBreakOfStep has one call of today's break end a step of the release, and free its lock.
func checkBreakOfStep(s *shell, maker, old, current string) {
	s.start(maker, "acquire --for 1h $NAME").exits(0)
	step := s.hold(old, "run --ttl 4s --ticket $TICKET")
	s.start(current, "break --yes $NAME").exits(0)
	if !step.jobHasEnded() {
		s.t.Error("break has freed the lock while the step still runs")
	}
	s.start(old, "run $NAME -- $JOB").exits(0)
	step.exits(79)
	s.start(old, "run --ticket $TICKET -- $JOB").skips(79)
}

// hold returns a run whose COMMAND has begun, and goes on until finish.
func (s *shell) hold(program, line string) *process {
	s.t.Helper()
	p := s.start(program, line+" --wait 1m -- $JOB hold").await("stdout", "\n")
	if p.output("stdout") == "" {
		s.t.Fatalf("%s: COMMAND has not begun\n%s", line, p.output("stderr"))
	}
	return p
}

// jobHasEnded looks for the process whose id "$JOB hold" has printed.
func (p *process) jobHasEnded() bool {
	pid, err := strconv.Atoi(strings.Fields(p.output("stdout"))[1])
	must(p.t, err)
	job, err := os.FindProcess(pid)
	return err != nil || job.Signal(syscall.Signal(0)) != nil
}

// exits checks the exit code, and that COMMAND had these variables.
func (p *process) exits(want int, variables ...string) {
	p.t.Helper()
	if got := p.wait(); got != want {
		p.t.Fatalf("%s: exit code %d, want %d\n%s", p.line, got, want, p.output("stderr"))
	}
	if missing := without(variables, p.environment()); len(missing) > 0 {
		p.t.Fatalf("%s: COMMAND lacks %q in %q", p.line, missing, p.environment())
	}
}

// skips checks the exit code, and that COMMAND has not run.
func (p *process) skips(want int) {
	p.t.Helper()
	p.exits(want)
	if len(p.environment()) > 0 {
		p.t.Fatalf("%s: COMMAND has run", p.line)
	}
}

// token returns COMMAND's fencing token, or 0.
func (p *process) token() int64 {
	for _, variable := range p.environment() {
		if text, ok := strings.CutPrefix(variable, "LOCK_TOKEN="); ok {
			token, err := strconv.ParseInt(text, 10, 64)
			must(p.t, err)
			return token
		}
	}
	return 0
}
