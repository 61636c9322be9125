//go:build unix

package acceptance

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/creack/pty"

	"github.com/interlock-go/lock/internal/harness/child"
)

// workspace is the folder and the environment that the processes of one test share.
// Only PATH and the variables of testserver.IsolateAWS come from the test's own environment.
type workspace struct {
	journal
	t   *testing.T
	dir string
	env []string
}

func newWorkspace(t *testing.T, url string) *workspace {
	dir := t.TempDir()
	file := writeFile(t, filepath.Join(dir, "journal"), "", 0o600)
	aws := slices.DeleteFunc(os.Environ(), func(v string) bool {
		return !strings.HasPrefix(strings.TrimPrefix(v, "INTERLOCK_"), "AWS_")
	})
	return &workspace{journal: journal(file), t: t, dir: dir, env: slices.Concat(aws, []string{
		"PATH=" + os.Getenv("PATH"), "HOME=" + dir, "TMPDIR=" + dir, "GORACE=atexit_sleep_ms=10",
		"LOCK_URL=" + url, "JOURNAL=" + file, "INTERLOCK=" + command,
	})}
}

// Shell code for jobs, whose name is $0.
const (
	beginJob  = `echo "begin $0 ${LOCK_TOKEN:-0} ${LOCK_SLOT:-0}" >>"$JOURNAL"; `
	endJob    = `echo "end $0 0 0" >>"$JOURNAL"; `
	awaitGate = `while [ ! -e gate ] && [ -e "$JOURNAL" ]; do sleep 0.2; done; `
	shortJob  = beginJob + "sleep 0.01; " + endJob
	gatedJob  = beginJob + awaitGate + endJob
)

// openGate lets the jobs finish that wait for it.
func (w *workspace) openGate() { writeFile(w.t, filepath.Join(w.dir, "gate"), "", 0o600) }

// run starts "interlock run" with args, for a job that is a shell script.
func (w *workspace) run(job, script string, args ...string) *process {
	return w.start(runCommand(job, script, args))
}

// runAtTerminal is run with a terminal as standard error, where interlock says that it waits.
func (w *workspace) runAtTerminal(job, script string, args ...string) *process {
	screen, terminal, err := pty.Open()
	must(w.t, err)
	defer terminal.Close()
	cmd := runCommand(job, script, args)
	cmd.Stderr = terminal
	p := w.start(cmd)
	log, err := os.OpenFile(p.log, os.O_WRONLY|os.O_APPEND, 0)
	must(w.t, err)
	go func() {
		defer screen.Close()
		defer log.Close()
		io.Copy(log, screen)
	}()
	return p
}

func runCommand(job, script string, args []string) *exec.Cmd {
	return exec.Command(command, slices.Concat([]string{"run"}, args, []string{"--", "/bin/sh", "-c", script, job})...)
}

func (w *workspace) interlock(args ...string) *process {
	return w.start(exec.Command(command, args...))
}

func (w *workspace) shell(script string, args ...string) *process {
	return w.start(exec.Command("/bin/sh", append([]string{"-ec", script}, args...)...))
}

// service starts an instance of one of the Go programs in services.
func (w *workspace) service(name, instance string) *process {
	self, err := os.Executable()
	must(w.t, err)
	cmd := exec.Command(self, instance)
	cmd.Env = []string{serviceEnv + "=" + name}
	return w.start(cmd)
}

// process is a child of a test, and is killed when that ends.
type process struct {
	t    *testing.T
	cmd  *exec.Cmd
	log  string
	done <-chan struct{}
}

func (w *workspace) start(cmd *exec.Cmd) *process {
	log, err := os.CreateTemp(w.dir, "output-")
	must(w.t, err)
	defer log.Close()
	cmd.Dir, cmd.Env, cmd.Stdout = w.dir, slices.Concat(w.env, cmd.Env), log
	if cmd.Stderr == nil {
		cmd.Stderr = log
	}
	null, err := os.Open(os.DevNull)
	must(w.t, err)
	defer null.Close()
	if cmd.Stdin == nil {
		cmd.Stdin = null
	}
	started, err := child.Start(cmd, nil)
	must(w.t, err)
	p := &process{t: w.t, cmd: cmd, log: log.Name(), done: started.Ended()}
	w.t.Cleanup(func() {
		if !p.ended() {
			syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL)
			<-p.done
		}
		if strings.Contains(p.output(), password) {
			w.t.Errorf("the output shows the password: %v", p)
		}
	})
	return p
}

func (p *process) ended() bool {
	select {
	case <-p.done:
		return true
	default:
		return false
	}
}

func (p *process) output() string { return readFile(p.t, p.log) }

func (p *process) String() string {
	state := "running"
	if p.ended() {
		state = p.cmd.ProcessState.String()
	}
	return fmt.Sprintf("%.80q: %s\n%s", p.cmd.Args[1:], state, p.output())
}

func (p *process) signal(s syscall.Signal) *process {
	p.t.Helper()
	if err := p.cmd.Process.Signal(s); err != nil {
		p.t.Fatalf("send %v: %v: %v", s, err, p)
	}
	return p
}

// prints waits until the process has printed text.
func (p *process) prints(text string) *process {
	p.t.Helper()
	await(p.t, fmt.Sprintf("the output %q", text), func() bool { return strings.Contains(p.output(), text) }, p)
	return p
}

// exits waits for the process, which must end with one of the codes as a shell reports them.
func (p *process) exits(codes ...int) *process {
	p.t.Helper()
	select {
	case <-p.done:
	case <-time.After(timeout):
		p.t.Fatalf("no exit after %v: %v", timeout, p)
	}
	code := p.cmd.ProcessState.ExitCode()
	if status := p.cmd.ProcessState.Sys().(syscall.WaitStatus); status.Signaled() {
		code = killedBy(status.Signal())
	}
	if !slices.Contains(codes, code) {
		p.t.Errorf("want an exit code in %v: %v", codes, p)
	}
	return p
}

func killedBy(s syscall.Signal) int { return 128 + int(s) }

// replicate starts n processes, named prefix-0, prefix-1 and so on.
func replicate(n int, prefix string, start func(name string) *process) (all []*process) {
	for i := range n {
		all = append(all, start(fmt.Sprint(prefix, "-", i)))
	}
	return all
}

func succeed(all []*process) {
	for _, p := range all {
		p.t.Helper()
		p.exits(0)
	}
}
