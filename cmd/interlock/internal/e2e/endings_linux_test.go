package e2e

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/cmd/interlock/internal/exitcode"
)

// fate is what becomes of the processes that COMMAND leaves, in the words of docs/command.md.
type fate string

const (
	goOn       fate = "go on without the lock, after a warning"
	drain      fate = "get that signal, and keep the lock until they exit"
	terminated fate = "get SIGTERM, and SIGKILL after the grace period"
	timedOut   fate = "get SIGTERM, and SIGKILL after a quarter of the limit, at most 10 s"
	lostLock   fate = "get SIGTERM, and SIGKILL [before or soon after the lock ends](#what-command-can-rely-on)"
	killed     fate = "get SIGKILL at once"
)

type jobEnding struct {
	name     string // docs/command.md shows the first ending of each fate
	end      func(*endingRun)
	fate     fate
	code     int
	flag     string
	oncePer  bool
	terminal bool   // it needs one
	notice   string // that interlock may print even if nothing is left
}

func exits(code int) func(*endingRun) {
	return func(r *endingRun) { r.typed(fmt.Sprintf("exit %d\n", code)) }
}

func toCommand(s syscall.Signal) func(*endingRun) {
	return func(r *endingRun) { mustKill(r.t, r.command.outer, s) }
}

func toInterlock(s syscall.Signal) func(*endingRun) {
	return func(r *endingRun) { r.signal(s) }
}

var jobEndings = []jobEnding{
	{name: "COMMAND exits with 0", end: exits(0), fate: goOn},
	{name: "COMMAND exits with an error, such as 3", end: exits(3), fate: goOn, code: 3},
	{name: "COMMAND exits with an error, such as 3, under `--once-per`", end: exits(3), fate: terminated, code: 3, oncePer: true},
	{name: "COMMAND crashes with SIGSEGV", end: toCommand(syscall.SIGSEGV), fate: terminated, code: 139},
	{name: "COMMAND gets SIGKILL, as from the OOM killer", end: toCommand(syscall.SIGKILL), fate: terminated, code: 137},
	{name: "COMMAND is a script, and its last command gets SIGKILL", end: exits(137), fate: terminated, code: 137},
	{name: "COMMAND survives a forwarded SIGHUP, and later gets SIGKILL", fate: terminated, code: 137, end: func(r *endingRun) {
		r.trap("'echo >reloaded' HUP")
		r.signal(syscall.SIGHUP)
		r.await("reloaded")
		mustKill(r.t, r.command.outer, syscall.SIGKILL)
	}},
	{name: "COMMAND alone gets SIGTERM", end: toCommand(syscall.SIGTERM), fate: terminated, code: 143},
	{name: "COMMAND alone gets SIGUSR1", end: toCommand(syscall.SIGUSR1), fate: terminated, code: 138},
	{name: "`interlock` gets SIGTERM", end: toInterlock(syscall.SIGTERM), fate: drain, code: 143},
	{name: "`interlock` gets SIGINT", end: toInterlock(syscall.SIGINT), fate: drain, code: 130},
	{name: "`interlock` gets SIGHUP", end: toInterlock(syscall.SIGHUP), fate: drain, code: 129},
	{name: "`interlock` gets SIGQUIT", end: toInterlock(syscall.SIGQUIT), fate: drain, code: 131},
	{name: "`interlock` gets SIGTERM, and COMMAND then exits with 0", fate: drain, end: func(r *endingRun) {
		r.trap("'exit 0' TERM")
		r.signal(syscall.SIGTERM)
	}},
	{name: "`interlock` gets SIGTERM while COMMAND is stopped", fate: drain, code: 143, notice: "command is stopped", end: func(r *endingRun) {
		r.stop(r.command)
		r.signal(syscall.SIGTERM)
	}},
	{name: "Ctrl-C while COMMAND reads the terminal", end: func(r *endingRun) { r.typed("\x03") }, fate: drain, code: 130, terminal: true},
	{name: "`--max-hold` or `max_hold` is exceeded", end: func(*endingRun) {}, fate: timedOut, code: exitcode.Lost, flag: "--max-hold=8s"},
	{name: "The lock is lost", end: func(r *endingRun) { removeLock(r.t, r.dir) }, fate: lostLock, code: exitcode.Lost, flag: "--ttl=2s"},
	{name: "`interlock` gets SIGKILL", end: toInterlock(syscall.SIGKILL), fate: killed, code: 137},
	{name: "Its guard process gets SIGKILL", fate: killed, code: exitcode.OS, end: func(r *endingRun) {
		mustKill(r.t, r.command.parent, syscall.SIGKILL)
	}},
}

// jobLeftover is a script that COMMAND starts in the background. It writes its IDs to the
// file "left" when it is ready.
type jobLeftover struct {
	name, start, script string
	stopped             bool
	stays               bool // a request to end does not end it
	drains              bool // until a line comes through the FIFO "gate"
}

const (
	writeIDs = `read outer _ _ parent _ </proc/self/stat; echo $$ $outer $parent >`
	sleeper  = writeIDs + `left; exec sleep 100`
	silently = `sh -c "$0" >/dev/null 2>&1`
)

var jobLeftovers = []jobLeftover{
	{name: "nothing"},
	{name: "child", start: silently + " &", script: sleeper},
	{name: "child with stdout", start: `sh -c "$0" &`, script: sleeper},
	{name: "child that ignores SIGTERM", start: silently + " &", script: `trap "" TERM HUP; ` + sleeper, stays: true},
	{name: "stopped child", start: silently + " &", script: sleeper, stopped: true},
	{name: "daemon", start: "(setsid " + silently + " &)", script: sleeper},
	{
		name: "draining worker", start: silently + " &", stays: true, drains: true,
		script: `trap 'trap "" TERM HUP; echo >draining; read x <gate; echo >drained; exit' TERM HUP; exec 3<>gate; ` + writeIDs + `left; read x <&3`,
	},
}

const (
	noTerminal = "no terminal"
	atTerminal = "terminal"
	asPID1     = "PID 1"
)

// TestRun_Endings runs each ending with each leftover. The settings take turns, so that
// each meets every ending and every leftover; INTERLOCK_LONG=1 runs all combinations.
//
// It is not parallel. Linux divides the processors among sessions first, and each run has its own,
// so the processes of other tests would stall for longer than their TTLs.
func TestRun_Endings(t *testing.T) {
	var all sync.WaitGroup
	places := make(chan struct{}, 24) // the runs mostly sleep, so -parallel would be too few
	for i, e := range jobEndings {
		for j, left := range jobLeftovers {
			for k, setting := range []string{noTerminal, atTerminal, asPID1} {
				if e.terminal && setting != atTerminal || !e.terminal && (i+j)%3 != k && os.Getenv("INTERLOCK_LONG") == "" {
					continue
				}
				places <- struct{}{}
				all.Go(func() {
					defer func() { <-places }()
					t.Run(strings.ReplaceAll(e.name, "`", "")+"/"+left.name+"/"+setting, func(t *testing.T) {
						testEnding(t, e, left, setting)
					})
				})
			}
		}
	}
	all.Wait()
}

func testEnding(t *testing.T, e jobEnding, left jobLeftover, setting string) {
	flags, how := []string{cmp.Or(e.flag, "--ttl=8s")}, "command died of SIG"
	if e.oncePer {
		flags, how = append(flags, "--once-per=1d", "-q"), "command failed with exit code 3"
	}
	r := startEnding(t, left, setting, flags...)
	l := rival(t, "file://"+r.dir)
	e.end(r)
	named := fmt.Sprintf(" %d (", r.left.inner)
	waits := e.fate == drain && left.stays
	if waits {
		r.says("command has ended; keeping lock", named)
		if _, err := l.TryAcquire(t.Context(), "n"); !errors.Is(err, lock.ErrHeld) {
			t.Fatalf("while a process drains: %v, want ErrHeld", err)
		}
		if left.drains {
			r.openGate()
		} else {
			r.follow("to end the job now")
		}
	}
	if e.fate == lostLock { // a removed lock is free at once
		r.wait()
	}
	take(t, l, "n")
	if r.command.runs() || e.fate != goOn && r.left.runs() {
		t.Errorf("when a rival had the lock, COMMAND ran: %v; what it left ran: %v", r.command.runs(), r.left.runs())
	}
	if code := r.wait(); code != e.code {
		t.Errorf("exit code %d, want %d", code, e.code)
	}
	switch {
	case e.fate == timedOut:
		r.says("exceeded --max-hold")
	case e.fate == lostLock:
		r.says("lost")
	case e.fate == killed:
	case left.start == "":
		if text := r.read("stderr"); text != "" && (e.notice == "" || !strings.Contains(text, e.notice)) {
			t.Errorf("standard error: %q", text)
		}
	case waits:
		r.says("last process has exited")
	case e.fate == terminated && (left.stays || !strings.Contains(e.name, "SIGHUP")): // SIGHUP has ended the others
		r.says(how, named, "SIGKILL in 2s", "last process has exited")
	case e.fate == goOn && setting == asPID1:
		r.says(named, "killed with the container")
	case e.fate == goOn:
		r.says(named, "without lock")
		if !left.stopped { // the kernel sends that one SIGHUP
			r.follow("to end them")
			poll(t, "the printed command ends the process", func() bool { return !r.left.runs() })
		}
	}
	if left.drains && (e.fate == terminated || e.fate == timedOut) {
		r.await("draining") // SIGTERM came before SIGKILL
	}
}

// A wait that lasts is reported again, and a worker that was asked to drain outlasts the
// grace period.
func TestRun_LongDrain_Long(t *testing.T) {
	t.Parallel()
	r := startEnding(t, jobLeftovers[len(jobLeftovers)-1], atTerminal, "--ttl=1s")
	r.signal(syscall.SIGTERM)
	r.says("command has ended")
	r.typed("\x1a") // Ctrl-Z must not stop it for ever
	r.says(`still keeping lock "n"`)
	r.openGate()
	if code := r.wait(); code != 143 {
		t.Errorf("exit code %d, want 143", code)
	}
}

func TestRun_CommandDoesNotEnd(t *testing.T) {
	t.Parallel()
	r := startEnding(t, jobLeftover{}, noTerminal, "--json")
	r.trap("'' TERM")
	r.signal(syscall.SIGTERM)
	r.says(`"msg":"stopping"`, fmt.Sprintf(`"processes":["%d (sh)"]`, r.command.inner))
	r.follow("to end the job now")
	r.says(`"msg":"drained"`)
}

func TestRun_CommandIsStopped(t *testing.T) {
	t.Parallel()
	r := startEnding(t, jobLeftover{}, noTerminal, "--quiet")
	r.stop(r.command)
	r.says("command is stopped", fmt.Sprintf(" %d (sh, stopped)", r.command.inner))
	r.follow("to continue")
	r.says("no longer stopped")
	exits(0)(r)
	if code := r.wait(); code != 0 {
		t.Errorf("exit code %d", code)
	}
}

func TestRun_QuietHidesOnlyDaemons(t *testing.T) {
	t.Parallel()
	for start, warns := range map[string]bool{silently + " &": true, "setsid " + silently + " &": false} {
		r := startEnding(t, jobLeftover{start: start, script: sleeper}, noTerminal, "--quiet")
		exits(0)(r)
		if code, text := r.wait(), r.read("stderr"); code != 0 || strings.Contains(text, "without lock") != warns {
			t.Errorf("%s: exit code %d, standard error %q", start, code, text)
		}
	}
}

func TestEndingsPage_MatchesTheTable(t *testing.T) {
	const path = "../../../../docs/command.md"
	var table strings.Builder
	table.WriteString("| Ending | The job's remaining processes | Exit code |\n|---|---|---|\n")
	shown := map[fate]bool{}
	for _, e := range jobEndings {
		if shown[e.fate] {
			continue
		}
		shown[e.fate] = true
		fmt.Fprintf(&table, "| %s | %s | %d |\n", e.name, e.fate, e.code)
	}
	page, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	m := regexp.MustCompile(`(?s)^(.*<!-- endings: [^\n]*-->\n)(.*)(<!-- /endings -->.*)$`).FindStringSubmatch(string(page))
	switch {
	case m == nil:
		t.Errorf("%s has no section for the table", path)
	case m[2] == table.String():
	case !*update:
		t.Errorf("%s is out of date (go test ./cmd/interlock/internal/e2e -run EndingsPage -update writes it); want:\n%s", path, &table)
	default:
		if err := os.WriteFile(path, []byte(m[1]+table.String()+m[3]), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

// endingRun is an interlock whose COMMAND is a shell that runs the lines of its input.
type endingRun struct {
	*process
	dir           string // the store, and COMMAND's working directory
	setting       string
	keyboard      *os.File // to COMMAND's input
	command, left jobProcess
}

// jobProcess has the IDs of a process in its own PID namespace, and in the test's.
type jobProcess struct{ inner, outer, parent int }

// runs is false from the moment when the process begins to exit, before it closes its files.
func (p jobProcess) runs() bool {
	_, err := os.Readlink(fmt.Sprintf("/proc/%d/exe", p.outer))
	return err == nil
}

func startEnding(t *testing.T, left jobLeftover, setting string, flags ...string) *endingRun {
	t.Helper()
	r := &endingRun{dir: t.TempDir(), setting: setting}
	stderr, err := os.Create(filepath.Join(r.dir, "stderr"))
	if err = errors.Join(err, syscall.Mkfifo(filepath.Join(r.dir, "gate"), 0o600)); err != nil {
		t.Fatal(err)
	}
	defer stderr.Close()
	t.Cleanup(func() {
		if r.left.runs() {
			_ = syscall.Kill(r.left.outer, syscall.SIGKILL)
		}
		if t.Failed() {
			t.Logf("standard error:\n%s", r.read("stderr"))
		}
	})
	var master, slave *os.File
	if setting == atTerminal {
		master, slave = openPTY(t)
		defer slave.Close()
		t.Cleanup(func() { _ = master.Close() })
	}
	url := "file://" + r.dir
	if slices.ContainsFunc(flags, func(flag string) bool { return strings.HasPrefix(flag, "--url=") }) {
		url = ""
	}
	r.process = startWith(t, func(c *exec.Cmd) {
		c.Dir, c.Stderr, c.SysProcAttr = r.dir, stderr, new(syscall.SysProcAttr)
		switch setting {
		case atTerminal:
			c.Stdin, c.SysProcAttr.Setctty = slave, true
		case asPID1:
			asProcess1(c)
		}
		c.SysProcAttr.Setsid = true
	}, url, append(flags, "n", "--", "sh", "-c", "ulimit -c 0\n"+left.start+"\n"+`while read -r line || [ -e reloaded ]; do eval "$line"; done`, left.script)...)
	r.keyboard = cmp.Or(master, r.input)
	r.typed(writeIDs + "command\n")
	r.command = r.ids("command")
	if left.start != "" {
		r.left = r.ids("left")
		r.awaitState(r.left, 'S')
	}
	if left.stopped {
		r.stop(r.left)
	}
	return r
}

func (r *endingRun) typed(text string) {
	r.t.Helper()
	if _, err := r.keyboard.WriteString(text); err != nil {
		r.t.Fatal(err)
	}
}

func (r *endingRun) read(file string) string {
	text, _ := os.ReadFile(filepath.Join(r.dir, file)) // it may not be there yet
	return string(text)
}

// await waits until the job has written a line to the file.
func (r *endingRun) await(file string) string {
	r.t.Helper()
	poll(r.t, "the job writes "+file, func() bool { return strings.HasSuffix(r.read(file), "\n") })
	return r.read(file)
}

func (r *endingRun) ids(file string) (p jobProcess) {
	r.t.Helper()
	if _, err := fmt.Sscan(r.await(file), &p.inner, &p.outer, &p.parent); err != nil {
		r.t.Fatal(err)
	}
	return p
}

func (r *endingRun) stop(p jobProcess) {
	r.t.Helper()
	mustKill(r.t, p.outer, syscall.SIGSTOP)
	r.awaitState(p, 'T')
}

// trap has COMMAND set a trap. It returns when the shell sleeps in read again: a signal that
// comes just before that does not wake it.
func (r *endingRun) trap(arguments string) {
	r.t.Helper()
	r.typed("trap " + arguments + "; echo >trapped\n")
	r.await("trapped")
	r.awaitState(r.command, 'S')
}

func (r *endingRun) awaitState(p jobProcess, state byte) {
	r.t.Helper()
	poll(r.t, fmt.Sprintf("process %d is in state %c", p.outer, state), func() bool {
		status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", p.outer))
		return strings.Contains(string(status), fmt.Sprintf("\nState:\t%c", state))
	})
}

// openGate lets the draining worker finish.
func (r *endingRun) openGate() {
	r.t.Helper()
	r.await("draining")
	gate, err := os.OpenFile(filepath.Join(r.dir, "gate"), os.O_RDWR, 0)
	if err != nil {
		r.t.Fatal(err)
	}
	defer gate.Close()
	fmt.Fprintln(gate)
	r.await("drained")
}

func (r *endingRun) says(parts ...string) {
	r.t.Helper()
	for _, part := range parts {
		poll(r.t, "standard error says "+strconv.Quote(part), func() bool { return strings.Contains(r.read("stderr"), part) })
	}
}

// follow runs the command that interlock has printed after the words.
func (r *endingRun) follow(words string) {
	r.t.Helper()
	m := regexp.MustCompile(words + `: (kill -s [A-Z]+ --( -?\d+)+)`).FindStringSubmatch(r.read("stderr"))
	if m == nil {
		r.t.Fatalf("no command follows %q", words)
	}
	if r.setting == asPID1 { // its numbers are those of the container
		mustKill(r.t, r.left.outer, syscall.SIGKILL)
	} else if out, err := exec.Command("sh", "-c", m[1]).CombinedOutput(); err != nil {
		r.t.Fatalf("%s: %v: %s", m[1], err, out)
	}
}

// wait returns interlock's exit code as a shell shows it.
func (r *endingRun) wait() int {
	r.t.Helper()
	code := r.process.wait()
	if s, _ := r.cmd.ProcessState.Sys().(syscall.WaitStatus); s.Signaled() {
		return exitcode.Signal + int(s.Signal())
	}
	return code
}
