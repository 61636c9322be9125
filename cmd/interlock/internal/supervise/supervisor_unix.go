//go:build unix

package supervise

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
	"github.com/interlock-go/lock/cmd/interlock/internal/exitcode"
	"github.com/interlock-go/lock/file"
)

// supervisor is a running job: interlock's side of the connection to the guard.
type supervisor struct {
	*Job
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

// Run starts COMMAND, and returns when the job has ended. A process runs at most one job.
func (j *Job) Run() Ending {
	adoptOrphans() // in case the guard is killed
	s := &supervisor{Job: j, terminal: openTerminal(), notices: notices{job: j}, inherited: descendants()}
	if os.Getpid() == 1 || len(s.inherited) > 0 {
		defer reapOrphans()()
	}
	defer s.terminal.close()
	if err := s.start(); err != nil {
		return Ending{Code: exitcode.OS, Err: fmt.Errorf("start guard process: %w", err)}
	}
	defer s.terminal.takeBack()
	lost := j.losses()
	var tooLate <-chan time.Time // fires when the guard should have killed the group
	for {
		select {
		case event, ok := <-s.events:
			switch {
			case !ok:
				return s.guardDied()
			case event.Started != 0:
				s.group = event.Started
				j.Report.Note("started", "pid", event.Started)
			case event.Stopped != 0:
				s.stopped(syscall.Signal(event.Stopped))
			case event.GroupEnded:
				s.group, s.hadTerminal = 0, s.terminal.given != 0
				s.terminal.takeBack() // so that Ctrl-C reaches the job's other groups
			case event.Wait != "":
				s.notices.waiting(event)
			case event.Ended:
				return s.ended(event)
			}
		case <-s.notices.remind:
			s.send(guardCommand{Remind: true})
		case <-j.Renewed:
			s.sendDeadline()
		case h := <-lost:
			tooLate = time.After(s.sendLoss(h))
		case <-tooLate:
			s.killGroup()
		case sig := <-j.Signals:
			s.asked = s.asked || sig == syscall.SIGINT || sig == syscall.SIGTERM // SIGHUP may mean something else
			s.signaled = s.signaled || IsEnding(sig)
			s.forward(sig.(syscall.Signal))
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
func (s *supervisor) start() error {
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
	for _, h := range s.Locks {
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
	s.guard = exec.Command(self, append([]string{
		"guard", "--control=" + strconv.Itoa(inherited[0]), "--status=" + strconv.Itoa(inherited[1]),
		"--grace=" + s.Grace.String(), "--limit=" + s.MaxHold.String(), "--once-per=" + strconv.FormatBool(s.OncePer), "--",
	}, s.Argv...)...)
	s.guard.Args[0] = os.Args[0]
	s.guard.Env = s.Env
	s.guard.Stdin, s.guard.Stdout, s.guard.Stderr = os.Stdin, os.Stdout, os.Stderr
	s.guard.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := s.guard.Start(); err != nil {
		return err
	}
	s.control = control
	s.events = make(chan guardEvent)
	go func() {
		defer close(s.events)
		for from := json.NewDecoder(status); ; {
			var event guardEvent
			if from.Decode(&event) != nil {
				return
			}
			s.events <- event
		}
	}()
	s.sendDeadline()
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
// sendLoss does: the answer to an older renewal may come later.
func (s *supervisor) sendDeadline() {
	if s.lost != nil {
		return
	}
	// Read elapsed first: time between the readings, or a suspend, then makes the guard's
	// deadline earlier, never later.
	now, err := elapsed()
	at, expiring := s.deadline()
	if s.late == nil && s.sent != 0 && s.sent-now <= s.Grace {
		s.late = s.expiring
	}
	var command guardCommand
	switch {
	case err != nil:
		command = guardCommand{Deadline: 1, End: true} // without a clock the guard cannot keep a deadline
	case !at.IsZero():
		command.Deadline = max(1, now+time.Until(at))
	}
	s.sent, s.expiring = command.Deadline, expiring
	s.send(command)
}

// send writes a command. If the guard has ended, Run notices by its closed pipe. If the guard is
// stopped and the pipe is full, the command is dropped, and the guard keeps its earlier
// deadline. So few bytes are written to a pipe completely or not at all.
func (s *supervisor) send(command guardCommand) {
	text, err := json.Marshal(command)
	if err != nil {
		panic(err) // impossible: it has only numbers
	}
	_ = s.control.SetWriteDeadline(time.Now().Add(100 * time.Millisecond))
	_, _ = s.control.Write(append(text, '\n'))
}

// sendLoss orders the guard to end the group, and returns after what time it must be dead.
// It never moves the deadline to a later time.
func (s *supervisor) sendLoss(h *lock.Handle) time.Duration {
	s.lost = cmp.Or(s.lost, h)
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
	if s.sent != 0 {
		left = min(left, s.sent-now)
	}
	s.sent = max(1, now+left)
	s.send(guardCommand{Deadline: s.sent, End: true})
	return left
}

// killGroup kills the group if the guard does not, because it was stopped or killed.
func (s *supervisor) killGroup() {
	_ = s.guard.Process.Signal(syscall.SIGCONT) // so that it reports COMMAND's end
	if s.group != 0 && errors.Is(syscall.Kill(-s.group, syscall.SIGKILL), syscall.EPERM) {
		time.Sleep(100 * time.Millisecond) // macOS also says so of the dead, until the guard has reaped them
		if !errors.Is(syscall.Kill(-s.group, 0), syscall.EPERM) {
			return
		}
		s.Report.Fail("os", fmt.Sprintf("command is still running without the lock: no permission to kill another user's process; "+
			"run interlock as that user, who can end it with: kill -s KILL -- -%d", s.group))
	}
}

// forward passes a signal on to COMMAND's group. The guard sends it, since it knows whether
// the group still belongs to COMMAND.
func (s *supervisor) forward(sig syscall.Signal) {
	s.Report.Note("signal", "signal", sig.String())
	s.send(guardCommand{Signal: int(sig)})
}

// stopped handles a stop of COMMAND. Either the terminal stopped it because it wants the
// foreground, or it was Ctrl-Z. Then interlock must stop too, so that the shell sees its
// job stopped.
func (s *supervisor) stopped(sig syscall.Signal) {
	s.Report.Note("stopped", "signal", sig.String())
	if !s.terminal.exists() || sig == syscall.SIGSTOP {
		return
	}
	wantsForeground := sig != syscall.SIGTSTP || s.terminal.given != 0
	if sig == syscall.SIGTSTP || !s.terminal.ours() {
		s.terminal.takeBack()
		if !suspend() && sig != syscall.SIGTSTP && !s.terminal.ours() {
			// It would try again for ever, and keep the lock.
			s.Report.Warn("terminal", "command needs the terminal, but its shell has exited; sending SIGHUP")
			s.send(guardCommand{Signal: int(syscall.SIGHUP)}) // interactive shells ignore SIGTERM
		}
	}
	if wantsForeground && s.terminal.ours() {
		s.terminal.give(s.group)
	}
	s.send(guardCommand{Signal: int(syscall.SIGCONT)})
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

// InterruptGroup sends SIGINT to interlock's process group: a Ctrl-C that reached only
// COMMAND must also end the shell's script or loop around interlock.
func InterruptGroup() {
	signal.Reset(syscall.SIGINT)
	_ = syscall.Kill(0, syscall.SIGINT)
	time.Sleep(time.Second) // the signal ends this process, but perhaps on another thread
}

// ended handles the usual end of COMMAND.
func (s *supervisor) ended(event guardEvent) Ending {
	_ = s.guard.Wait()
	for len(s.Signals) > 0 { // systemd signals COMMAND and interlock at the same time
		s.asked = IsEnding(<-s.Signals) || s.asked
	}
	e := Ending{Code: event.Code, Aborted: event.Aborted || s.lost != nil, TimedOut: event.TimedOut, Survivors: event.Survivors, Asked: s.asked, Signaled: s.signaled}
	e.Lock = cmp.Or(s.lost, s.late, s.expiring)
	if event.Err != "" {
		e.Err = errors.New(event.Err)
	}
	if event.Signal != 0 {
		e.Code = exitcode.Signal + event.Signal
		e.Interrupted = syscall.Signal(event.Signal) == syscall.SIGINT && (s.hadTerminal || s.terminal.given != 0)
	}
	if s.OncePer && event.Left != nil && !event.Survivors && !e.Succeeded() { // the guard ended before it learned of a signal or a loss
		s.notices.log(string(waitTerminating), "the job was stopped as its command exited; sending SIGKILL to "+event.Left.names(), event.Left)
		e.Survivors = !s.killAll()
		return e
	}
	e.Left = event.Left != nil
	s.notices.ended(event)
	return e
}

// guardDied kills the job's processes after the guard has died, and waits for their end.
func (s *supervisor) guardDied() Ending {
	err := s.guard.Wait()
	return Ending{Code: exitcode.OS, Err: fmt.Errorf("guard process died (%v); command killed", err), Survivors: !s.killAll()}
}

// killAll kills the processes that the guard has left, and reports whether they have ended.
func (s *supervisor) killAll() bool {
	s.killGroup()
	for deadline := time.Now().Add(killTimeout); ; {
		reapExited()
		if !killDescendants(s.inherited...) && isEmpty(s.group) {
			return true
		}
		if time.Now().After(deadline) {
			return false
		}
		time.Sleep(5 * time.Millisecond)
	}
}
