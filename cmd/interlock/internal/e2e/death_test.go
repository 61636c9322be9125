//go:build unix

package e2e

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/cmd/interlock/internal/exitcode"
	"github.com/interlock-go/lock/internal/harness/testserver"
)

func pids(t *testing.T, parent int) []int {
	t.Helper()
	children, err := testserver.ChildrenOf(parent)
	if err != nil {
		t.Fatal(err)
	}
	return children
}

// guardOf is the pid of an interlock's guard.
func guardOf(t *testing.T, p *process) int {
	t.Helper()
	children := pids(t, p.cmd.Process.Pid)
	if len(children) != 1 {
		t.Fatalf("interlock has the children %v", children)
	}
	return children[0]
}

func mustKill(t *testing.T, pid int, s syscall.Signal) {
	t.Helper()
	if err := syscall.Kill(pid, s); err != nil {
		t.Fatalf("send %v to %d: %v", s, pid, err)
	}
}

// killBoth kills interlock and its guard before either can react.
func killBoth(t *testing.T, p *process) {
	guard := guardOf(t, p)
	p.signal(syscall.SIGSTOP)
	poll(t, "interlock stops", func() bool {
		pid, _ := syscall.Wait4(p.cmd.Process.Pid, nil, syscall.WUNTRACED|syscall.WNOHANG, nil)
		return pid > 0
	})
	mustKill(t, guard, syscall.SIGKILL)
	p.signal(syscall.SIGKILL)
}

func TestCommandIsDeadBeforeARivalHasTheLock(t *testing.T) {
	for _, test := range []struct {
		name   string
		rounds int
		kill   func(t *testing.T, p *process)
	}{
		{"interlock killed", 20, func(_ *testing.T, p *process) { p.signal(syscall.SIGKILL) }},
		{"guard killed", 10, func(t *testing.T, p *process) { mustKill(t, guardOf(t, p), syscall.SIGKILL) }},
		{"both killed", 3, killBoth},
	} {
		t.Run(test.name, func(t *testing.T) {
			url := fileURL(t)
			l := rival(t, url)
			for range test.rounds {
				work := newBusy(t)
				p := start(t, url, append([]string{"n", "--"}, work.argv()...)...)
				work.mustWork()
				group := -1
				if test.name == "both killed" {
					// The grandchild has the lock's descriptor and goes on, so the lock
					// stays its; end it by its group.
					group = pids(t, guardOf(t, p))[0]
				}
				test.kill(t, p)
				if group > 0 {
					if _, err := l.TryAcquire(t.Context(), "n"); !errors.Is(err, lock.ErrHeld) {
						t.Fatalf("while COMMAND's child lives: %v, want ErrHeld", err)
					}
					mustKill(t, -group, syscall.SIGKILL)
				}
				began := time.Now()
				h := take(t, l, "n")
				took := time.Since(began)
				work.mustRest("after a rival had the lock")
				if took > 3*time.Second { // a few ms on a machine that has nothing else to do
					t.Errorf("the lock was free after %v", took)
				}
				if err := h.Release(t.Context()); err != nil {
					t.Fatal(err)
				}
				if test.name == "guard killed" {
					p.mustEnd(exitcode.OS)
				}
				p.wait()
			}
		})
	}
}

// On file, a process that outlives interlock and its guard keeps the lock.
func TestDaemonKeepsTheLockOfAKilledInterlock(t *testing.T) {
	if _, err := exec.LookPath("setsid"); err != nil {
		t.Skip("needs setsid, which macOS lacks")
	}
	url := fileURL(t)
	l := rival(t, url)
	p := start(t, url, "n", "--", "sh", "-c", `setsid sh -c 'echo $$; exec sleep 60' & wait`)
	daemon, err := strconv.Atoi(p.line())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = syscall.Kill(daemon, syscall.SIGKILL) })
	killBoth(t, p)
	p.wait()
	if _, err := l.TryAcquire(t.Context(), "n"); !errors.Is(err, lock.ErrHeld) {
		t.Errorf("while the daemon lives: %v, want ErrHeld", err)
	}
	mustKill(t, daemon, syscall.SIGKILL)
	take(t, l, "n")
}

// removeLock removes the file of the lock that is held in dir.
func removeLock(t *testing.T, dir string) {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(dir, "*.lock"))
	if err != nil || len(files) != 1 {
		t.Fatalf("%v: %v", files, err)
	}
	if err := os.Remove(files[0]); err != nil {
		t.Fatal(err)
	}
}

func TestRemovedLockFileEndsCommand(t *testing.T) {
	dir := t.TempDir()
	work := newBusy(t)
	p := start(t, "file://"+dir, append([]string{"--ttl=600ms", "n", "--"}, work.argv()...)...)
	work.mustWork()
	removeLock(t, dir)
	began := time.Now()
	p.mustEnd(exitcode.Lost)
	if took := time.Since(began); took > takenGrace+3*time.Second {
		t.Errorf("COMMAND was ended %v after the file was removed", took)
	}
	work.mustRest("after interlock's end")
	oneHumanLine(t, p.errors(), "lost", `"n"`)
}

// A guard that is stopped does not keep COMMAND alive.
func TestStoppedGuard(t *testing.T) {
	dir := t.TempDir()
	work := newBusy(t)
	p := start(t, "file://"+dir, append([]string{"--ttl=600ms", "n", "--"}, work.argv()...)...)
	work.mustWork()
	mustKill(t, guardOf(t, p), syscall.SIGSTOP)
	removeLock(t, dir)
	p.mustEnd(exitcode.Lost)
	work.mustRest("after interlock's end")
}

// As with sudo: interlock may not end a COMMAND that runs as another user, and says so when the
// lock is lost.
func TestCommandOfAnotherUser(t *testing.T) {
	setpriv, err := exec.LookPath("setpriv")
	if err != nil || os.Getuid() != 0 {
		t.Skip("needs root and setpriv")
	}
	dir, err := os.MkdirTemp("", "interlock-sudo-")
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	sudo, own, locks := filepath.Join(dir, "sudo"), filepath.Join(dir, "interlock"), filepath.Join(dir, "locks")
	for from, to := range map[string]string{setpriv: sudo, program: own} {
		text, err := os.ReadFile(from)
		if err == nil {
			err = os.WriteFile(to, text, 0o755)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	if err := errors.Join(os.Mkdir(locks, 0o777), os.Chmod(locks, 0o777), os.Chmod(dir, 0o755), os.Chmod(sudo, 0o755|os.ModeSetuid)); err != nil {
		t.Fatal(err)
	}
	p := startLoggedWith(t, func(c *exec.Cmd) {
		c.Path = own
		c.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 65534, Gid: 65534}}
	}, "file://"+locks, "--ttl=600ms", "n", "--", sudo, "--reuid=0", "--clear-groups", "sh", "-c", "echo ready; read x")
	p.expect("ready")
	removeLock(t, locks)
	p.says("another user")
	p.closeInput()
	p.mustEnd(exitcode.Lost)
	if text := p.text(); !strings.Contains(text, "kill -s KILL -- -") {
		t.Errorf("interlock said: %s", text)
	}
}
