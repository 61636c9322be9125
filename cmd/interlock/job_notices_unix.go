//go:build unix

package main

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// The pauses between the messages about one wait.
const (
	firstJobReminder = 10 * time.Second
	nextJobReminder  = time.Minute
)

// notices tells the user which of a job's processes keep the lock, or go on without it.
type notices struct {
	job    *job
	wait   wait // "" for none
	since  time.Time
	remind <-chan time.Time
}

// waiting reports the start of a wait, that it goes on, or that it is over.
func (m *notices) waiting(n guardEvent) {
	if n.Wait == waitOver {
		if m.wait != "" {
			m.say("continued", "command is no longer stopped", nil)
		}
		m.wait, m.remind = "", nil
		return
	}
	if m.wait == "" {
		m.since = time.Now()
	}
	keeping := fmt.Sprintf("keeping %s for %s", m.lockNames(), n.Left.names())
	advice := "; to end the job now: " + n.Left.kill("KILL")
	if n.Wait == waitStopped {
		advice = "; to continue: " + n.Left.kill("CONT") + advice
	}
	text, pause := keeping+advice, firstJobReminder
	switch n.Wait {
	case m.wait:
		text, pause = fmt.Sprintf("after %s, still %s", short(time.Since(m.since)), text), nextJobReminder
	case waitStopped:
		text = "command is stopped; " + text
	case waitStopping:
		text = "command was asked to end and still runs; " + text
	case waitDraining:
		text = "command has ended; " + text
	case waitTerminating:
		how := fmt.Sprint("failed with exit code ", n.Code)
		if n.Signal != 0 {
			how = "died of " + signalName(syscall.Signal(n.Signal))
		}
		text = fmt.Sprintf("command %s; %s; sending SIGTERM, and SIGKILL in %s", how, keeping, short(m.job.grace))
	}
	m.wait, m.remind = n.Wait, time.After(pause)
	m.say(string(n.Wait), text, n.Left)
}

// ended reports what goes on after the job's end, or else that a wait is over.
func (m *notices) ended(n guardEvent) {
	switch {
	case n.Left == nil:
		if m.wait != "" {
			m.say("drained", "the job's last process has exited; waited "+short(time.Since(m.since)), nil)
		}
	case n.Survivors:
		m.say("left", fmt.Sprintf("still running after SIGKILL: %s; try as root: %s", n.Left.names(), n.Left.kill("KILL")), n.Left)
	case n.Left.Daemons && !m.job.oncePer && m.job.report.quiet && m.job.report.log == nil:
	case os.Getpid() == 1:
		m.say("left", fmt.Sprintf(`warning: command has exited and left %s, which will be killed with the container; end a script with "wait" to let them finish`,
			n.Left.names()), n.Left)
	default:
		m.say("left", fmt.Sprintf(`warning: command has exited and left %s running without %s; end a script with "wait" to keep the lock; to end them: %s`,
			n.Left.names(), m.lockNames(), n.Left.kill("KILL")), n.Left)
	}
}

// lockNames returns a text such as: lock "backup" and lock "db".
func (m *notices) lockNames() string {
	var names []string
	for _, h := range m.job.locks {
		names = append(names, "lock "+strconv.Quote(h.Name()))
	}
	return strings.Join(names, " and ")
}

// say never waits for the reader of standard error: the supervisor must go on sending deadlines.
func (m *notices) say(event, text string, left *leftovers) {
	r := m.job.report
	text = r.secrets.redact(text)
	switch {
	case r.log == nil:
		fmt.Fprintln(r.warnings, "interlock: "+text)
	case left == nil:
		r.log.Info(event, "message", text)
	default:
		r.log.Warn(event, "message", text, "processes", left.Names, "kill", left.Targets)
	}
}

func signalName(s syscall.Signal) string {
	if name := unix.SignalName(s); name != "" {
		return name
	}
	return s.String()
}

func (l *leftovers) names() string { return strings.Join(l.Names, ", ") }

// kill returns the shell command that sends them a signal.
func (l *leftovers) kill(signal string) string {
	words := []string{"kill -s", signal, "--"}
	for _, target := range l.Targets {
		words = append(words, strconv.Itoa(target))
	}
	return strings.Join(words, " ")
}
