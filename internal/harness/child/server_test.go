//go:build linux

package child

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"
)

func shell(t *testing.T, script string) *Server {
	t.Helper()
	dir := t.TempDir()
	c := &Server{Path: "/bin/sh", Args: []string{"-c", script}, Dir: dir, LogFile: filepath.Join(dir, "log")}
	t.Cleanup(func() { c.Shutdown() })
	return c
}

func TestChildThatEndedByItself(t *testing.T) {
	c := shell(t, "echo last words; exit 3")
	if err := c.Start(); err != nil {
		t.Fatal(err)
	}
	<-c.Ended()
	for verb, do := range map[string]func() error{"pause": c.Pause, "resume": c.Resume, "kill": c.Kill} {
		if err := do(); !errors.Is(err, ErrNotRunning) || !strings.Contains(err.Error(), "last words") {
			t.Errorf("%s: %v", verb, err)
		}
	}
	if err := c.Shutdown(); err != nil {
		t.Errorf("stop: %v", err)
	}
}

func TestChildThatIgnoresTheRequestToStop(t *testing.T) {
	t.Parallel()
	c := shell(t, "trap '' TERM; echo up; while :; do sleep 1; done")
	if err := c.Start(); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the trap is set", func() bool { return strings.Contains(c.Tail(), "up") })
	if err := c.Start(); err == nil {
		t.Error("it was started twice")
	}
	if err := c.Shutdown(); err != nil {
		t.Error(err)
	}
}

// A thread that ends must not take the server with it: the parent-death signal
// is bound to the thread that forked.
func TestChildOutlivesThreads(t *testing.T) {
	c := shell(t, "exec sleep 60")
	started := make(chan error)
	go func() {
		runtime.LockOSThread() // and never unlocked: the thread ends with the goroutine
		started <- c.Start()
	}()
	if err := <-started; err != nil {
		t.Fatal(err)
	}
	for range 20 {
		gone := make(chan struct{})
		go func() {
			runtime.LockOSThread()
			close(gone)
		}()
		<-gone
	}
	if err := c.Pause(); err != nil {
		t.Errorf("the child is gone: %v", err)
	}
}

// TestChildDiesWithTest kills a test process that has a child.
func TestChildDiesWithTest(t *testing.T) {
	const role = "INTERLOCK_TESTSERVER_ROLE"
	if os.Getenv(role) == "parent" {
		c := shell(t, "exec sleep 60")
		if err := c.Start(); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(os.Getenv("PID_FILE"), []byte(strconv.Itoa(c.process.Pid())+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		select {}
	}
	file := filepath.Join(t.TempDir(), "pid")
	cmd := Self(role+"=parent", "PID_FILE="+file)
	cmd.Args = append(cmd.Args, "-test.run=^TestChildDiesWithTest$", "-test.timeout=1m")
	parent, err := Start(cmd, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(parent.Kill)
	pid := 0
	eventually(t, "the child's process id", func() bool {
		text, err := os.ReadFile(file)
		if err != nil || !strings.HasSuffix(string(text), "\n") {
			return false
		}
		pid, err = strconv.Atoi(strings.TrimSpace(string(text)))
		return err == nil
	})
	parent.Kill()
	eventually(t, "the end of the child", func() bool { return !alive(t, pid) })
}

// alive tells a running process from one that is gone or not yet reaped.
func alive(t *testing.T, pid int) bool {
	t.Helper()
	if err := syscall.Kill(pid, 0); err != nil {
		return false
	}
	stat, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat")
	if err != nil {
		return false
	}
	_, after, _ := strings.Cut(string(stat), ") ")
	return !strings.HasPrefix(after, "Z")
}

func TestRunReportsOutput(t *testing.T) {
	var current *User
	err := current.Run(exec.CommandContext(t.Context(), "/bin/sh", "-c", "cat; echo out; echo err >&2; exit 3"))
	if err == nil || !strings.Contains(err.Error(), "exit status 3: out\nerr") {
		t.Errorf("got %v, want the exit status and both streams", err)
	}
}

func eventually(t *testing.T, what string, ok func() bool) {
	t.Helper()
	for end := time.Now().Add(time.Minute); !ok(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("timed out waiting for: %s", what)
		}
	}
}
