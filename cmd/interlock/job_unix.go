//go:build unix

package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/file"
)

// supervisor is a running job: interlock's side of the connection to the guard.
type supervisor struct {
	*job
	guard       *exec.Cmd
	control     *os.File        // to the guard
	events      chan guardEvent // closed when the guard has ended
	group       int             // COMMAND's process group; 0 before it was started
	terminal    terminal
	sent        time.Duration // the last deadline that was sent to the guard
	expiring    *lock.Handle  // the lock that it came from
	late        *lock.Handle  // the first whose renewal came too late to prevent SIGTERM
	lost        *lock.Handle  // the first that was lost before COMMAND's end was known
	asked       bool          // somebody wants interlock to end
	signaled    bool          // or may want that
	hadTerminal bool          // COMMAND's group was in the foreground when it ended
	notices     notices

	inherited []descendant // started by the program that exec'ed interlock: no part of the job
}

func (j *job) run() ending {
	adoptOrphans() // in case the guard is killed
	w := &supervisor{job: j, terminal: openTerminal(), notices: notices{job: j}, inherited: descendants()}
	if os.Getpid() == 1 || len(w.inherited) > 0 {
		defer reapOrphans()()
	}
	defer w.terminal.close()
	if err := w.start(); err != nil {
		return ending{code: exitOS, err: fmt.Errorf("start guard process: %w", err)}
	}
	defer w.terminal.takeBack()
	lost := j.losses()
	var tooLate <-chan time.Time // fires when the guard should have killed the group
	for {
		select {
		case n, ok := <-w.events:
			switch {
			case !ok:
				return w.guardDied()
			case n.Started != 0:
				w.group = n.Started
				j.report.note("started", "pid", n.Started)
			case n.Stopped != 0:
				w.stopped(syscall.Signal(n.Stopped))
			case n.GroupEnded:
				w.group, w.hadTerminal = 0, w.terminal.given != 0
				w.terminal.takeBack() // so that Ctrl-C reaches the job's other groups
			case n.Wait != "":
				w.notices.waiting(n)
			case n.Ended:
				return w.ended(n)
			}
		case <-w.notices.remind:
			w.tell(guardCommand{Remind: true})
		case <-j.renewed:
			w.sendDeadline()
		case h := <-lost:
			tooLate = time.After(w.tellLost(h))
		case <-tooLate:
			w.killGroup()
		case s := <-j.signals:
			w.asked = w.asked || s == syscall.SIGINT || s == syscall.SIGTERM // SIGHUP may mean something else
			w.signaled = w.signaled || ends(s)
			w.pass(s.(syscall.Signal))
		}
	}
}

// reapOrphans reaps orphaned processes until stop is called. If interlock is process 1 of
// a container it inherits them all, and a dead process that nobody waits for keeps its
// place in the process table. The guard may be among them; interlock does not need its
// exit status.
func reapOrphans() (stop func()) {
	ended := make(chan os.Signal, 1)
	signal.Notify(ended, syscall.SIGCHLD)
	go func() {
		for range ended {
			reapExited()
		}
	}()
	return func() {
		signal.Stop(ended)
		close(ended)
	}
}

func reapExited() {
	for pid := 1; pid > 0; {
		pid, _ = syscall.Wait4(-1, nil, syscall.WNOHANG, nil)
	}
}

// start starts the guard, with the pipes and, on the file backend, the locks'
// descriptors. These get high numbers, so that descriptors from interlock's caller, which
// COMMAND inherits, keep theirs.
func (w *supervisor) start() error {
	self, err := ownPath()
	if err != nil {
		return err
	}
	controlRead, control, err := os.Pipe()
	if err != nil {
		return err
	}
	defer controlRead.Close()
	status, statusWrite, err := os.Pipe()
	if err != nil {
		return err
	}
	defer statusWrite.Close()
	var inherited []int
	defer func() {
		for _, fd := range inherited {
			_ = unix.Close(fd)
		}
	}()
	files := []*os.File{controlRead, statusWrite}
	for _, h := range w.locks {
		files = append(files, file.Descriptors(h.Name())...)
	}
	for _, f := range files {
		fd, err := unix.FcntlInt(f.Fd(), unix.F_DUPFD, 200)
		if errors.Is(err, unix.EINVAL) { // the limit of open files is lower
			fd, err = unix.FcntlInt(f.Fd(), unix.F_DUPFD, 20)
		}
		if err != nil {
			return err
		}
		inherited = append(inherited, fd)
	}
	w.guard = exec.Command(self, append([]string{
		"guard", "--control=" + strconv.Itoa(inherited[0]), "--status=" + strconv.Itoa(inherited[1]),
		"--grace=" + w.grace.String(), "--limit=" + w.limit.String(), "--once-per=" + strconv.FormatBool(w.oncePer), "--",
	}, w.argv...)...)
	w.guard.Args[0] = os.Args[0]
	w.guard.Env = w.env
	w.guard.Stdin, w.guard.Stdout, w.guard.Stderr = os.Stdin, os.Stdout, os.Stderr
	w.guard.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := w.guard.Start(); err != nil {
		return err
	}
	w.control = control
	w.events = make(chan guardEvent)
	go func() {
		defer close(w.events)
		for from := json.NewDecoder(status); ; {
			var n guardEvent
			if from.Decode(&n) != nil {
				return
			}
			w.events <- n
		}
	}()
	w.sendDeadline()
	return nil
}

// ownPath returns the path of this program. On Linux it leads to the running program even
// if the file was replaced.
func ownPath() (string, error) {
	const link = "/proc/self/exe"
	if _, err := os.Stat(link); err == nil {
		return link, nil
	}
	return os.Executable()
}

// sendDeadline tells the guard until when all locks can be trusted. After a loss, only
// tellLost does: the answer to an older renewal may come later.
func (w *supervisor) sendDeadline() {
	if w.lost != nil {
		return
	}
	// Read elapsed first: time between the readings, or a suspend, then makes the guard's
	// deadline earlier, never later.
	now, err := elapsed()
	at, expiring := w.deadline()
	if w.late == nil && w.sent != 0 && w.sent-now <= w.grace {
		w.late = w.expiring
	}
	var o guardCommand
	switch {
	case err != nil:
		o = guardCommand{Deadline: 1, End: true} // without a clock the guard cannot keep a deadline
	case !at.IsZero():
		o.Deadline = max(1, now+time.Until(at))
	}
	w.sent, w.expiring = o.Deadline, expiring
	w.tell(o)
}

// tell sends a command. If the guard has ended, run notices by its closed pipe. If the guard is
// stopped and the pipe is full, the command is dropped, and the guard keeps its earlier
// deadline. So few bytes are written to a pipe completely or not at all.
func (w *supervisor) tell(o guardCommand) {
	text, err := json.Marshal(o)
	if err != nil {
		panic(err) // impossible: it has only numbers
	}
	_ = w.control.SetWriteDeadline(time.Now().Add(100 * time.Millisecond))
	_, _ = w.control.Write(append(text, '\n'))
}

// tellLost orders the guard to end the group, and returns after what time it must be dead.
// It never moves the deadline to a later time.
func (w *supervisor) tellLost(h *lock.Handle) time.Duration {
	w.lost = cmp.Or(w.lost, h)
	var lostErr *lock.LostError
	var left time.Duration
	if errors.As(context.Cause(h.Context()), &lostErr) && (lostErr.Cause == lock.CauseTaken || lostErr.Cause == lock.CauseSessionEnded) {
		left = takenGrace
		if lostErr.Cause == lock.CauseSessionEnded {
			left = sessionGrace
		}
	}
	now, err := elapsed()
	if err != nil {
		left = 0
	}
	if w.sent != 0 {
		left = min(left, w.sent-now)
	}
	w.sent = max(1, now+left)
	w.tell(guardCommand{Deadline: w.sent, End: true})
	return left
}

// killGroup kills the group if the guard does not, because it was stopped or killed.
func (w *supervisor) killGroup() {
	_ = w.guard.Process.Signal(syscall.SIGCONT) // so that it reports COMMAND's end
	if w.group != 0 && errors.Is(syscall.Kill(-w.group, syscall.SIGKILL), syscall.EPERM) {
		time.Sleep(100 * time.Millisecond) // macOS also says so of the dead, until the guard has reaped them
		if !errors.Is(syscall.Kill(-w.group, 0), syscall.EPERM) {
			return
		}
		w.report.fail("os", fmt.Sprintf("command is still running without the lock: no permission to kill another user's process; "+
			"run interlock as that user, who can end it with: kill -s KILL -- -%d", w.group))
	}
}

// pass passes a signal on to COMMAND's group. The guard sends it, since it knows whether
// the group still belongs to COMMAND.
func (w *supervisor) pass(s syscall.Signal) {
	w.report.note("signal", "signal", s.String())
	w.tell(guardCommand{Signal: int(s)})
}

// stopped handles a stop of COMMAND. Either the terminal stopped it because it wants the
// foreground, or it was Ctrl-Z. Then interlock must stop too, so that the shell sees its
// job stopped.
func (w *supervisor) stopped(s syscall.Signal) {
	w.report.note("stopped", "signal", s.String())
	if !w.terminal.exists() || s == syscall.SIGSTOP {
		return
	}
	wantsForeground := s != syscall.SIGTSTP || w.terminal.given != 0
	if s == syscall.SIGTSTP || !w.terminal.ours() {
		w.terminal.takeBack()
		if !suspend() && s != syscall.SIGTSTP && !w.terminal.ours() {
			// It would try again for ever, and keep the lock.
			w.report.warn("terminal", "command needs the terminal, but its shell has exited; sending SIGHUP")
			w.tell(guardCommand{Signal: int(syscall.SIGHUP)}) // interactive shells ignore SIGTERM
		}
	}
	if wantsForeground && w.terminal.ours() {
		w.terminal.give(w.group)
	}
	w.tell(guardCommand{Signal: int(syscall.SIGCONT)})
}

// suspend stops interlock's own process group, as the terminal would have done, and
// returns when it was continued. It returns false if the kernel did not stop it, since its
// shell has ended and nobody could continue it.
//
// It always sends SIGTTIN: among the terminal's signals that stop a process, this is the
// only one that interlock never catches, and the Go runtime does not restore the default
// effect of a caught signal. SIGSTOP would also stop a group that nobody can continue.
func suspend() bool {
	continued := make(chan os.Signal, 1)
	signal.Notify(continued, syscall.SIGCONT)
	defer signal.Stop(continued)
	_ = syscall.Kill(0, syscall.SIGTTIN)
	for range 2 { // after a long stop, the first timer may come before the signal
		select {
		case <-continued:
			return true
		case <-time.After(200 * time.Millisecond):
		}
	}
	return false
}

// interruptGroup sends SIGINT to interlock's process group: a Ctrl-C that reached only
// COMMAND must also end the shell's script or loop around interlock.
func interruptGroup() {
	signal.Reset(syscall.SIGINT)
	_ = syscall.Kill(0, syscall.SIGINT)
	time.Sleep(time.Second) // the signal ends this process, but perhaps on another thread
}

// ended handles the usual end of COMMAND.
func (w *supervisor) ended(n guardEvent) ending {
	_ = w.guard.Wait()
	for len(w.signals) > 0 { // systemd signals COMMAND and interlock at the same time
		w.asked = ends(<-w.signals) || w.asked
	}
	e := ending{code: n.Code, told: n.Told || w.lost != nil, timedOut: n.TimedOut, survivors: n.Survivors, asked: w.asked, signaled: w.signaled}
	e.lock = cmp.Or(w.lost, w.late, w.expiring)
	if n.Err != "" {
		e.err = errors.New(n.Err)
	}
	if n.Signal != 0 {
		e.code = exitSignal + n.Signal
		e.interrupted = syscall.Signal(n.Signal) == syscall.SIGINT && (w.hadTerminal || w.terminal.given != 0)
	}
	if w.oncePer && n.Left != nil && !n.Survivors && !e.succeeded() { // the guard ended before it learned of a signal or a loss
		w.notices.say(string(waitTerminating), "the job was stopped as its command exited; sending SIGKILL to "+n.Left.names(), n.Left)
		e.survivors = !w.killAll()
		return e
	}
	e.left = n.Left != nil
	w.notices.ended(n)
	return e
}

// guardDied kills the job's processes after the guard has died, and waits for their end.
func (w *supervisor) guardDied() ending {
	err := w.guard.Wait()
	return ending{code: exitOS, err: fmt.Errorf("guard process died (%v); command killed", err), survivors: !w.killAll()}
}

// killAll kills the processes that the guard has left, and reports whether they have ended.
func (w *supervisor) killAll() bool {
	w.killGroup()
	for deadline := time.Now().Add(killTimeout); ; {
		reapExited()
		if !killDescendants(w.inherited...) && isEmpty(w.group) {
			return true
		}
		if time.Now().After(deadline) {
			return false
		}
		time.Sleep(5 * time.Millisecond)
	}
}
