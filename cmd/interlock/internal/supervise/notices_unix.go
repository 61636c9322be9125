//go:build unix

package supervise

import (
	"fmt"
	"log/slog"
	"os"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/interlock-go/lock/cmd/interlock/internal/format"
)

// The pauses between the messages about one wait.
const (
	firstJobReminder = 10 * time.Second
	nextJobReminder  = time.Minute
)

// notices tells the user which of a job's processes keep the lock, or go on without it.
type notices struct {
	job    *Job
	wait   wait // "" for none
	since  time.Time
	remind <-chan time.Time
}

// waiting reports the start of a wait, that it goes on, or that it is over.
func (n *notices) waiting(event guardEvent) {
	if event.Wait == waitOver {
		if n.wait != "" {
			n.log("continued", "command is no longer stopped", nil)
		}
		n.wait, n.remind = "", nil
		return
	}
	if n.wait == "" {
		n.since = time.Now()
	}
	keeping := fmt.Sprintf("keeping %s for %s", n.lockNames(), event.Left.names())
	advice := "; to end the job now: " + event.Left.kill("KILL")
	if event.Wait == waitStopped {
		advice = "; to continue: " + event.Left.kill("CONT") + advice
	}
	text, pause := keeping+advice, firstJobReminder
	switch event.Wait {
	case n.wait:
		text, pause = fmt.Sprintf("after %s, still %s", format.Duration(time.Since(n.since)), text), nextJobReminder
	case waitStopped:
		text = "command is stopped; " + text
	case waitStopping:
		text = "command was asked to end and still runs; " + text
	case waitDraining:
		text = "command has ended; " + text
	case waitTerminating:
		how := fmt.Sprint("failed with exit code ", event.Code)
		if event.Signal != 0 {
			how = "died of " + signalName(syscall.Signal(event.Signal))
		}
		text = fmt.Sprintf("command %s; %s; sending SIGTERM, and SIGKILL in %s", how, keeping, format.Duration(n.job.Grace))
	}
	n.wait, n.remind = event.Wait, time.After(pause)
	n.log(string(event.Wait), text, event.Left)
}

// ended reports what goes on after the job's end, or else that a wait is over.
func (n *notices) ended(event guardEvent) {
	switch {
	case event.Left == nil:
		if n.wait != "" {
			n.log("drained", "the job's last process has exited; waited "+format.Duration(time.Since(n.since)), nil)
		}
	case event.Survivors:
		n.log("left", fmt.Sprintf("still running after SIGKILL: %s; try as root: %s", event.Left.names(), event.Left.kill("KILL")), event.Left)
	case event.Left.Daemons && !n.job.OncePer && n.job.Report.IsQuiet():
	case os.Getpid() == 1:
		n.log("left", fmt.Sprintf(`warning: command has exited and left %s, which will be killed with the container; end a script with "wait" to let them finish`,
			event.Left.names()), event.Left)
	default:
		n.log("left", fmt.Sprintf(`warning: command has exited and left %s running without %s; end a script with "wait" to keep the lock; to end them: %s`,
			event.Left.names(), n.lockNames(), event.Left.kill("KILL")), event.Left)
	}
}

// lockNames returns a text such as: lock "backup" and lock "db".
func (n *notices) lockNames() string {
	var names []string
	for _, h := range n.job.Locks {
		names = append(names, "lock "+strconv.Quote(h.Name()))
	}
	return strings.Join(names, " and ")
}

// log never waits for the reader of standard error: the supervisor must go on sending deadlines.
func (n *notices) log(event, text string, left *leftovers) {
	if left == nil {
		n.job.Report.Notice(slog.LevelInfo, event, text)
		return
	}
	n.job.Report.Notice(slog.LevelWarn, event, text, "processes", left.Names, "kill", left.Targets)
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
