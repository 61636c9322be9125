//go:build unix

package supervise

import (
	"fmt"
	"slices"
	"syscall"
	"time"

	"github.com/interlock-go/lock/cmd/interlock/internal/exitcode"
	"github.com/interlock-go/lock/cmd/interlock/internal/format"
)

// What becomes of the processes that COMMAND leaves depends on how it ended:
//
//   - It exited by itself. They are daemons, and go on without the lock.
//   - The job was asked to end. They drain under the lock, for as long as they need.
//   - It died of a signal that the others did not get. They get SIGTERM, and then SIGKILL.
//   - It failed under --once-per. The same: they would overlap the next attempt.
//
// docs/command.md has the table.

const (
	// slowExit is how long COMMAND may take to follow a request before that is reported.
	slowExit = 5 * time.Second
	// longStop is how long a stop must last to be reported: CPU limiters make short ones.
	longStop = time.Second
	// maxNames limits the processes that a message names.
	maxNames = 20
)

// crashSignals are those with which the kernel or a runtime ends a program.
var crashSignals = []syscall.Signal{
	syscall.SIGKILL, syscall.SIGSEGV, syscall.SIGABRT, syscall.SIGBUS, syscall.SIGILL, syscall.SIGFPE,
}

// request notes that COMMAND's process group gets a request to end.
func (g *guard) request(s syscall.Signal) {
	g.stop, g.signaled = s, nil
	if !slices.Contains(g.requests, s) {
		g.requests = append(g.requests, s)
	}
	if g.askedAt.IsZero() && (s == syscall.SIGINT || s == syscall.SIGTERM) {
		g.askedAt = time.Now()
	}
}

// exited notes COMMAND's end.
func (g *guard) exited(event guardEvent) {
	g.exit, g.exitedAt = &event, time.Now()
	if s := g.cause(); IsEnding(s) && s != syscall.SIGTERM && g.terminal.belongsTo(g.pid) {
		g.request(s) // a terminal signals its whole foreground group
	}
}

// cause returns the signal that ended COMMAND, or 0. A shell passes on the death of its
// last command as an exit code.
func (g *guard) cause() syscall.Signal {
	if s := syscall.Signal(g.exit.Code - exitcode.Signal); IsEnding(s) || slices.Contains(crashSignals, s) {
		return s
	}
	return syscall.Signal(g.exit.Signal)
}

// wasAsked reports whether COMMAND ended because the job was asked to. A crash does not
// follow from an earlier SIGHUP, SIGINT or SIGQUIT, which many programs are meant to survive.
func (g *guard) wasAsked() bool {
	got := func(s syscall.Signal) bool { return slices.Contains(g.requests, s) }
	s := g.cause()
	return got(syscall.SIGTERM) || got(s) || s == 0 && len(g.requests) > 0 || IsEnding(s) && got(syscall.SIGINT)
}

// drained reports whether the lock may be freed, now that COMMAND has exited. Until then it
// deals with the processes that are left.
func (g *guard) drained(children bool) bool {
	if g.group != 0 && isEmpty(g.group) {
		g.group = 0
		g.report(guardEvent{GroupEnded: true})
	}
	switch {
	case !children && g.group == 0:
		return true
	case !g.killed.IsZero():
		if time.Since(g.killed) > killTimeout {
			g.exit.Survivors, g.exit.Left = true, g.leftovers()
			return true
		}
	case g.aborted, g.cleanup != "":
		g.stopOtherGroups(orphanedGroups)
	case g.wasAsked():
		g.drain()
	case time.Since(g.exitedAt) < settleTime:
	case g.cause() != 0, g.oncePer && g.exit.Code != 0:
		g.terminate()
	default:
		g.exit.Left = g.leftovers()
		return true
	}
	return false
}

// drain has the request to end reach the processes that it has not reached yet.
func (g *guard) drain() {
	g.cleanup = waitDraining
	if !slices.Contains(g.requests, syscall.SIGTERM) {
		hangup := g.stop == syscall.SIGHUP
		for _, d := range descendants() {
			if !hangup && d.background || hangup && d.nohup && g.oncePer {
				_ = syscall.Kill(d.pid, syscall.SIGTERM) // it may have ended
			}
		}
	}
	g.send(syscall.SIGCONT)
	g.stopOtherGroups(orphanedGroups)
}

// terminate sends SIGTERM to all processes of the job, and has act send SIGKILL later.
func (g *guard) terminate() {
	g.cleanup = waitTerminating
	g.announce(waitTerminating)
	g.forward(syscall.SIGTERM)
	g.stopOtherGroups(allGroups)
	now, _ := elapsed() // without a clock, act kills at once
	g.cleanupAt = now + g.grace
}

// waitsFor returns the wait that the user should know of, or "".
func (g *guard) waitsFor() wait {
	past := func(t time.Time, d time.Duration) bool { return !t.IsZero() && time.Since(t) >= d }
	switch {
	case g.aborted: // it ends soon, and interlock says why
		return g.announced
	case g.exit != nil && (g.cleanup == "" || !past(g.exitedAt, settleTime)):
		return g.announced
	case g.exit != nil:
		return g.cleanup
	}
	if past(g.stoppedAt, longStop) {
		if slices.ContainsFunc(descendants(), func(d descendant) bool { return d.pid == g.pid && d.state == 'T' }) {
			return waitStopped
		}
		g.stoppedAt = time.Time{}
	}
	if past(g.askedAt, slowExit) {
		return waitStopping
	}
	return ""
}

// announce reports a wait, or with "" the end of one.
func (g *guard) announce(w wait) {
	if w == "" {
		g.announced = w
		g.report(guardEvent{Wait: waitOver})
		return
	}
	event := guardEvent{Wait: w, Left: g.leftovers()}
	if g.exit != nil {
		event.Signal, event.Code = int(g.cause()), g.exit.Code
	}
	if event.Left != nil {
		g.announced = w
		g.report(event)
	}
}

// leftovers returns the job's live processes, or nil. Where they cannot be listed, it
// names COMMAND's process group.
func (g *guard) leftovers() *leftovers {
	all := descendants()
	if len(all) == 0 && !isEmpty(g.group) {
		return &leftovers{Names: []string{fmt.Sprint("process group ", g.group)}, Targets: []int{-g.group}}
	}
	all = slices.DeleteFunc(all, func(d descendant) bool { return d.state == 'Z' })
	if len(all) == 0 {
		return nil
	}
	left := &leftovers{Daemons: true}
	for i, d := range all {
		target := d.pid
		if isJobGroup(d.group) { // that also reaches what they start meanwhile
			target = -d.group
		}
		if !slices.Contains(left.Targets, target) {
			left.Targets = append(left.Targets, target)
		}
		left.Daemons = left.Daemons && d.daemon
		switch {
		case i == maxNames:
			left.Names = append(left.Names, fmt.Sprintf("and %d more", len(all)-i))
		case i > maxNames:
		case d.state == 'T':
			left.Names = append(left.Names, fmt.Sprintf("%d (%s, stopped)", d.pid, format.Name(d.name)))
		default:
			left.Names = append(left.Names, fmt.Sprintf("%d (%s)", d.pid, format.Name(d.name)))
		}
	}
	return left
}
