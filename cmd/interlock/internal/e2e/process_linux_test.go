package e2e

import (
	"os"
	"os/exec"
	"strconv"
	"syscall"
	"testing"

	"github.com/interlock-go/lock/cmd/interlock/internal/exitcode"
)

func asProcess1(c *exec.Cmd) {
	c.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWPID}
	if os.Getuid() != 0 {
		c.SysProcAttr.Cloneflags |= syscall.CLONE_NEWUSER
		c.SysProcAttr.UidMappings = []syscall.SysProcIDMap{{HostID: os.Getuid(), Size: 1}}
		c.SysProcAttr.GidMappings = []syscall.SysProcIDMap{{HostID: os.Getgid(), Size: 1}}
	}
}

func TestWorkerInAnotherGroupDrains(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(*exec.Cmd){"on a host": func(*exec.Cmd) {}, "as PID 1": asProcess1} {
		t.Run(name, func(t *testing.T) {
			url := fileURL(t)
			testDrain(t, startWith(t, change, url, "n", "--", "sh", "-c", "timeout 60 "+drainingWorker+"; echo done"), url)
		})
	}
}

func TestDescendantsEndWithTheLock(t *testing.T) {
	for name, end := range map[string]func(t *testing.T, p *process, dir string){
		"interlock killed": func(_ *testing.T, p *process, _ string) { p.signal(syscall.SIGKILL) },
		"guard killed":     func(t *testing.T, p *process, _ string) { mustKill(t, guardOf(t, p), syscall.SIGKILL) },
		"lock removed":     func(t *testing.T, p *process, dir string) { removeLock(t, dir); p.mustEnd(exitcode.Lost) },
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			p := start(t, "file://"+dir, "--ttl=1s", "n", "--", "sh", "-c", `(setsid sh -c "$0" &); timeout 60 sh -c "$0"; echo done`,
				`trap "" TERM; echo $$; exec sleep 60`)
			workers := []int{p.pid(), p.pid()}
			end(t, p, dir)
			take(t, rival(t, "file://"+dir), "n")
			for _, pid := range workers {
				if syscall.Kill(pid, 0) == nil {
					t.Errorf("process %d outlived the lock", pid)
				}
			}
		})
	}
}

// An entry point may start a sidecar before it execs interlock.
func TestInheritedChildIsLeftAlone(t *testing.T) {
	p := startWith(t, func(c *exec.Cmd) {
		c.Path, c.Args = "/bin/sh", append([]string{"sh", "-c", `sleep 60 >/dev/null 2>&1 & echo $!; exec "$0" "$@"`}, c.Args...)
	}, fileURL(t), "n", "--", "sh", "-c", "echo $PPID; read x")
	sidecar := p.pid()
	mustKill(t, p.pid(), syscall.SIGKILL)
	p.mustEnd(exitcode.OS)
	mustKill(t, sidecar, syscall.SIGKILL)
}

func TestNestedRunWithAClearedEnvironment(t *testing.T) {
	p := startWith(t, withEnv(), fileURL(t), "n", "--", "sh", "-c", `env -i HOME="$HOME" "$0" run m -- /bin/true`, program)
	p.mustEnd(exitcode.Misuse)
	oneHumanLine(t, p.errors(), "missing store URL")
}

// pid reads a process ID from COMMAND's output.
func (p *process) pid() int {
	p.t.Helper()
	pid, err := strconv.Atoi(p.line())
	if err != nil {
		p.t.Fatal(err)
	}
	return pid
}
