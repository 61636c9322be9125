//go:build unix

package supervise

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"slices"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"github.com/interlock-go/lock/cmd/interlock/internal/exitcode"
)

// guard is a second interlock process, and COMMAND's parent. It kills COMMAND's process
// group at the deadline, which interlock moves with each renewal, and at once when
// interlock has ended. This works even after a kill -9 or a SIGSTOP of interlock: the end
// of a process closes its pipes, and a stopped process sends no new deadline.
//
// The guard has its own process group, so that signals to interlock's group do not reach
// it. It is in the same session, so that COMMAND keeps its terminal.
//
// On Linux the job includes the descendants that have left COMMAND's process group.
type guard struct {
	status  *json.Encoder
	pid     int // COMMAND's
	group   int // COMMAND's; 0 once it is empty
	grace   time.Duration
	maxHold time.Duration

	oncePer bool // see Job

	// Times on the clock of elapsed; 0 for none.
	deadline time.Duration // the lock's
	termAt   time.Duration // the end of maxHold
	killAt   time.Duration // no renewal moves it

	aborted  bool      // SIGTERM was sent because of the lock
	timedOut bool      // and the reason was maxHold
	killed   time.Time // when SIGKILL was first sent

	stop     syscall.Signal // the last request to end; 0 for none
	signaled []int          // the other process groups that have got it
	exit     *guardEvent    // how COMMAND ended; nil while it runs

	terminal  terminal
	requests  []syscall.Signal // the kinds of request to end that the job has got
	askedAt   time.Time        // of the first SIGINT or SIGTERM
	stoppedAt time.Time        // when COMMAND was stopped, unless a shell learns of it
	exitedAt  time.Time
	cleanup   wait          // waitDraining or waitTerminating, once that is decided
	cleanupAt time.Duration // with waitTerminating: the time for SIGKILL
	announced wait
}

// descendant is a process below this one.
type descendant struct {
	pid, group int
	child      bool // of this process, by birth or adoption
	name       string
	state      byte // as ps shows it
	daemon     bool // it is in another session
	background bool // it ignores SIGINT and SIGQUIT, as what a script starts with & does
	nohup      bool // it ignores SIGHUP
}

// AddGuard adds the hidden command with which [Job.Run] starts the guard.
func AddGuard(root *cobra.Command, code *int) {
	var control, status int
	var g guard
	cmd := &cobra.Command{
		Use:    "guard",
		Short:  "Supervise COMMAND for interlock run",
		Hidden: true,
		RunE: func(cmd *cobra.Command, args []string) error {
			if control < 3 || status < 3 || len(args) == 0 {
				return errors.New("guard is internal to interlock run")
			}
			unix.CloseOnExec(control)
			unix.CloseOnExec(status)
			g.status = json.NewEncoder(os.NewFile(uintptr(status), "status"))
			*code = g.run(os.NewFile(uintptr(control), "control"), args)
			return nil
		},
	}
	cmd.Flags().IntVar(&control, "control", 0, "descriptor for commands")
	cmd.Flags().IntVar(&status, "status", 0, "descriptor for events")
	cmd.Flags().DurationVar(&g.grace, "grace", 0, "from SIGTERM to SIGKILL")
	cmd.Flags().DurationVar(&g.maxHold, "limit", 0, "from the start to SIGTERM")
	cmd.Flags().BoolVar(&g.oncePer, "once-per", false, "end what a failed COMMAND leaves")
	root.AddCommand(cmd)
}

func (g *guard) report(event guardEvent) { _ = g.status.Encode(event) } // interlock may have ended

func (g *guard) run(control *os.File, argv []string) int {
	// COMMAND's parent-death signal depends on the thread that started it.
	runtime.LockOSThread()
	catchSignals()
	adoptOrphans()
	g.terminal = openTerminal()
	changed := make(chan os.Signal, 1)
	signal.Notify(changed, syscall.SIGCHLD)

	commands := make(chan guardCommand)
	go func() {
		defer close(commands)
		for from := json.NewDecoder(control); ; {
			var command guardCommand
			if from.Decode(&command) != nil {
				return
			}
			commands <- command
		}
	}()
	first, ok := <-commands
	if !ok {
		return exitcode.OS
	}
	g.deadline = first.Deadline
	now, err := elapsed()
	if err != nil || g.deadline != 0 && g.deadline <= now {
		g.report(guardEvent{Ended: true, Aborted: true, Err: "lock expired before the command started: if this repeats, use a longer TTL"})
		return exitcode.OS
	}
	if g.pid, err = startCommand(argv); err != nil {
		code := exitcode.NotExecutable
		if errors.Is(err, exec.ErrNotFound) || errors.Is(err, fs.ErrNotExist) {
			code = exitcode.NotFound
		}
		g.report(guardEvent{Ended: true, Code: code, Err: err.Error()})
		return code
	}
	g.group = g.pid
	if g.maxHold > 0 {
		g.termAt = max(0, now+g.maxHold) // none if it overflows
	}
	g.report(guardEvent{Started: g.pid})
	for {
		children := g.reap()
		if g.exit != nil && g.drained(children) {
			g.exit.Aborted, g.exit.TimedOut = g.aborted, g.timedOut
			g.report(*g.exit)
			return 0
		}
		pause := g.act()
		if w := g.waitsFor(); w != g.announced {
			g.announce(w)
		}
		if g.exit != nil && (!children || !g.killed.IsZero() || time.Since(g.exitedAt) < 2*settleTime) {
			pause = min(pause, 10*time.Millisecond) // only children send SIGCHLD
		}
		select {
		case command, ok := <-commands:
			switch {
			case !ok:
				commands = nil
				g.kill()
			case command.Signal != 0:
				g.forward(syscall.Signal(command.Signal))
			case command.Remind:
				g.announce(g.waitsFor())
			default:
				g.deadline = command.Deadline
				if command.End {
					g.abort()
				}
			}
		case <-changed:
		case <-time.After(pause):
		}
	}
}

// reap collects the children that have exited or stopped, and reports whether any are left.
func (g *guard) reap() bool {
	for {
		var s unix.WaitStatus
		switch pid, err := unix.Wait4(-1, &s, unix.WUNTRACED|unix.WNOHANG, nil); {
		case errors.Is(err, unix.EINTR):
		case err != nil || pid == 0:
			return err == nil
		case pid != g.pid || g.exit != nil: // an adopted process
			if g.exit != nil && s.StopSignal() == syscall.SIGTSTP {
				g.send(syscall.SIGCONT) // no shell would learn of this Ctrl-Z
			}
		case s.Signaled():
			g.exited(guardEvent{Ended: true, Signal: int(s.Signal())})
		case s.Exited():
			g.exited(guardEvent{Ended: true, Code: s.ExitStatus()})
		default:
			stop := syscall.SIGSTOP // on macOS and the BSDs, Stopped is false for it
			if s.Stopped() {
				stop = s.StopSignal()
			}
			if stop == syscall.SIGSTOP || !g.terminal.exists() {
				g.stoppedAt = time.Now()
			}
			g.report(guardEvent{Stopped: int(stop)})
		}
	}
}

// act sends the signals that are due, and returns after what time to call it again. That
// is at most a second, since timers stop during a suspend, but the deadline's clock does
// not.
func (g *guard) act() time.Duration {
	pause := time.Second
	now, err := elapsed()
	due := func(at, early time.Duration) bool {
		left := at - early - now
		if left > 0 {
			pause = min(pause, left)
		}
		return at != 0 && left <= 0
	}
	switch {
	case g.killAt != 0:
	case due(g.termAt, 0):
		g.timedOut, g.killAt = !g.aborted, now+killGrace(g.maxHold)
		g.abort()
	case g.aborted && g.exit != nil: // what COMMAND left must end even if renewals succeed again
		g.killAt = now + g.grace
	}
	switch {
	case err != nil || !g.killed.IsZero() || due(g.deadline, 0) || due(g.killAt, 0):
		g.kill()
	case due(g.deadline, g.grace):
		g.abort()
	}
	if due(g.cleanupAt, 0) { // unlike kill, this never gives up the lock
		g.send(syscall.SIGKILL)
		killDescendants()
	}
	return pause
}

// forward passes a signal on to COMMAND's process group. Other groups get a request to end
// only once their parent has exited, since a supervisor stops its workers itself.
func (g *guard) forward(s syscall.Signal) {
	if IsEnding(s) {
		g.request(s)
		defer g.send(syscall.SIGCONT) // a stopped process would not get it
	}
	if s != syscall.SIGTSTP || g.exit == nil { // no shell would learn of the stop
		g.send(s)
	}
}

// abort asks all processes of the job to end, once.
func (g *guard) abort() {
	if g.aborted {
		return
	}
	g.aborted = true
	g.forward(syscall.SIGTERM)
	g.stopOtherGroups(allGroups)
}

// groupScope selects among the process groups that a job has created.
type groupScope int

const (
	allGroups      groupScope = iota
	orphanedGroups            // those with a process whose parent has exited
)

// stopOtherGroups sends g.stop once to each process group in scope.
func (g *guard) stopOtherGroups(scope groupScope) {
	for _, d := range descendants() {
		if !isJobGroup(d.group) || d.group == g.group || scope == orphanedGroups && !d.child || slices.Contains(g.signaled, d.group) {
			continue
		}
		g.signaled = append(g.signaled, d.group)
		_ = syscall.Kill(-d.group, g.stop) // it may have ended
		_ = syscall.Kill(-d.group, syscall.SIGCONT)
	}
}

// isJobGroup reports whether the group of a descendant may be signaled as a whole.
func isJobGroup(group int) bool {
	parent, _ := unix.Getpgid(os.Getppid())
	return group > 1 && group != os.Getpid() && group != parent
}

func (g *guard) kill() {
	if g.killed.IsZero() {
		g.aborted, g.killed = true, time.Now()
	}
	g.send(syscall.SIGKILL)
	killDescendants()
}

func (g *guard) send(s syscall.Signal) {
	if g.group != 0 {
		_ = syscall.Kill(-g.group, s) // it may have ended
	}
}

// killDescendants reports whether there were any. Repeat it until there are none: they may
// fork meanwhile.
func killDescendants(skip ...descendant) bool {
	all := descendants(skip...)
	for _, d := range all {
		_ = syscall.Kill(d.pid, syscall.SIGKILL) // it may have ended
	}
	return len(all) > 0
}

func isEmpty(group int) bool {
	return group == 0 || errors.Is(syscall.Kill(-group, 0), syscall.ESRCH)
}

// startCommand starts COMMAND as the leader of a new process group, and returns its pid.
// COMMAND inherits what the guard inherited: the terminal, the standard files and, on the
// file backend, the lock's descriptors.
func startCommand(argv []string) (int, error) {
	path, err := exec.LookPath(argv[0])
	if err != nil {
		return 0, err
	}
	sys := &syscall.SysProcAttr{Setpgid: true}
	dieWithParent(sys)
	p, err := os.StartProcess(path, argv, &os.ProcAttr{
		Files: []*os.File{os.Stdin, os.Stdout, os.Stderr},
		Sys:   sys,
	})
	if err != nil {
		return 0, err
	}
	return p.Pid, nil
}

// catchSignals catches the signals that would end or stop the guard. It does not ignore them,
// since COMMAND would inherit that.
func catchSignals() {
	c := make(chan os.Signal, 1)
	for _, s := range []os.Signal{
		syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT, syscall.SIGUSR1, syscall.SIGUSR2,
		syscall.SIGPIPE, syscall.SIGALRM, syscall.SIGTSTP, syscall.SIGTTIN, syscall.SIGTTOU,
	} {
		if !signal.Ignored(s) {
			signal.Notify(c, s)
		}
	}
}
