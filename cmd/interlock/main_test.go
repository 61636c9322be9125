//go:build unix

package main

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/child"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// The tests run the program as users do: built, as a process of its own.
var program string

// heedSignals has the programs under test not inherit that a signal is ignored,
// as under nohup.
func heedSignals() {
	for _, s := range passedOnSignals {
		if signal.Ignored(s) {
			signal.Notify(make(chan os.Signal, 1), s)
		}
	}
}

func TestMain(m *testing.M) {
	// The race detector lets each process sleep for a second before it ends.
	os.Setenv("GORACE", "atexit_sleep_ms=0 "+os.Getenv("GORACE"))
	heedSignals()
	testserver.IsolateAWS()
	_ = flag.Set("test.parallel", "4") // they wait most of the time
	os.Exit(func() int {
		dir, err := os.MkdirTemp("", "interlock-test-")
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
			return 1
		}
		defer os.RemoveAll(dir)
		program = filepath.Join(dir, "interlock")
		build := exec.Command("go", "build", expect.RaceFlag(), "-ldflags=-s -w", "-o", program, ".")
		build.Stdout, build.Stderr = os.Stderr, os.Stderr
		if err := build.Run(); err != nil {
			fmt.Fprintln(os.Stderr, "build interlock:", err)
			return 1
		}
		return m.Run()
	}())
}

// patience bounds every wait for something that must come.
const patience = 30 * time.Second

// process is an interlock that runs.
type process struct {
	t      *testing.T
	cmd    *exec.Cmd
	input  *os.File    // to COMMAND's standard input
	lines  chan string // of COMMAND's standard output
	stderr *bytes.Buffer
	ended  <-chan struct{}
}

// fileURL is a store of the test's own.
func fileURL(t *testing.T) string { return "file://" + t.TempDir() }

// start runs interlock run with the store and the arguments.
func start(t *testing.T, url string, args ...string) *process {
	t.Helper()
	return startWith(t, func(*exec.Cmd) {}, url, args...)
}

func startWith(t *testing.T, change func(*exec.Cmd), url string, args ...string) *process {
	t.Helper()
	if url != "" {
		args = append([]string{"--url", url}, args...)
	}
	p := &process{
		t: t, cmd: exec.Command(program, append([]string{"run"}, args...)...),
		lines: make(chan string, 1000), stderr: new(bytes.Buffer),
	}
	p.cmd.Stderr = p.stderr
	out, outWrite, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	p.cmd.Stdout = outWrite
	p.cmd.WaitDelay = time.Second // a process left behind may hold standard error open
	in, inWrite, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	p.cmd.Stdin, p.input = in, inWrite
	change(p.cmd)
	started, err := child.Start(p.cmd, nil)
	if err != nil {
		t.Fatal(err)
	}
	p.ended = started.Ended()
	_, _ = outWrite.Close(), in.Close()
	go func() {
		defer close(p.lines)
		defer out.Close()
		for s := bufio.NewScanner(out); s.Scan(); {
			p.lines <- s.Text()
		}
	}()
	t.Cleanup(func() {
		_ = p.input.Close()
		_ = p.cmd.Process.Kill()
		p.wait()
	})
	return p
}

// wait waits for interlock's end and returns its exit code.
func (p *process) wait() int {
	p.t.Helper()
	select {
	case <-p.ended:
	case <-time.After(patience):
		p.t.Fatalf("interlock %q has not ended within %v", p.cmd.Args[1:], patience)
	}
	return p.cmd.ProcessState.ExitCode()
}

// expect waits for a line of COMMAND's output.
func (p *process) expect(want string) {
	p.t.Helper()
	timeout := time.After(patience)
	for {
		select {
		case line, ok := <-p.lines:
			if !ok {
				p.t.Fatalf("COMMAND's output ended before the line %q; interlock says: %s", want, p.errors())
			}
			if line == want {
				return
			}
		case <-timeout:
			p.t.Fatalf("no line %q from COMMAND within %v", want, patience)
		}
	}
}

// line waits for the next line of COMMAND's output.
func (p *process) line() string {
	p.t.Helper()
	select {
	case line := <-p.lines:
		return line
	case <-time.After(patience):
		p.t.Fatalf("no line from COMMAND within %v", patience)
		return ""
	}
}

// errors is what interlock and COMMAND wrote to standard error.
func (p *process) errors() string {
	p.t.Helper()
	p.wait()
	return p.stderr.String()
}

func (p *process) closeInput() {
	p.t.Helper()
	if err := p.input.Close(); err != nil {
		p.t.Fatal(err)
	}
}

func (p *process) signal(s syscall.Signal) {
	p.t.Helper()
	if err := p.cmd.Process.Signal(s); err != nil {
		p.t.Fatalf("send %v to interlock: %v", s, err)
	}
}

func (p *process) mustEnd(code int) {
	p.t.Helper()
	if got := p.wait(); got != code {
		p.t.Errorf("exit code %d, want %d; interlock says: %s", got, code, p.errors())
	}
}

// run runs interlock run to its end and returns its exit code and what it wrote
// to standard error.
func run(t *testing.T, url string, args ...string) (code int, stderr string) {
	t.Helper()
	p := start(t, url, args...)
	return p.wait(), p.errors()
}

// look runs a command that ends by itself, and returns what it prints. LOCK_URL is not set.
func look(t *testing.T, args ...string) (out, errOut string, code int) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	var stdout, stderr strings.Builder
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	withEnv()(cmd)
	if err := cmd.Run(); err != nil && cmd.ProcessState == nil {
		t.Fatal(err)
	}
	return stdout.String(), stderr.String(), cmd.ProcessState.ExitCode()
}

// poll waits until ok reports true.
func poll(t *testing.T, what string, ok func() bool) {
	t.Helper()
	expect.Within(t, patience, what, ok)
}

// rival is a Locker of the test's own on the same store.
func rival(t *testing.T, url string) lock.Locker {
	t.Helper()
	l, err := lock.Open(t.Context(), url)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := l.Close(); err != nil && !errors.Is(err, lock.ErrClosed) {
			t.Errorf("close the rival's Locker: %v", err)
		}
	})
	return l
}

// take waits for the lock.
func take(t *testing.T, l lock.Locker, name string) *lock.Handle {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	h, err := l.Acquire(ctx, name)
	if err != nil {
		t.Fatal(err)
	}
	return h
}

// busy is a COMMAND that does work without a pause, in two processes, each of
// which shows it by making a file grow. They ignore SIGTERM.
type busy struct {
	t     *testing.T
	files []string
}

func newBusy(t *testing.T) busy {
	base := filepath.Join(t.TempDir(), "work")
	return busy{t, []string{base + ".command", base + ".grandchild"}}
}

func (b busy) argv() []string {
	return []string{"sh", "-c", `trap "" TERM
work() { while :; do echo x >>"$1"; done; }
work "$2" & work "$1"`, "sh", b.files[0], b.files[1]}
}

func (b busy) sizes() [2]int64 {
	var s [2]int64
	for i, f := range b.files {
		if info, err := os.Stat(f); err == nil {
			s[i] = info.Size()
		}
	}
	return s
}

// mustWork waits until both processes have worked.
func (b busy) mustWork() {
	b.t.Helper()
	from := b.sizes()
	poll(b.t, "COMMAND and its child do their work", func() bool {
		now := b.sizes()
		return now[0] > from[0] && now[1] > from[1]
	})
}

// mustRest fails the test if a process does work from now on.
func (b busy) mustRest(what string) {
	b.t.Helper()
	from := b.sizes()
	// Without a pause, each process writes many times in this time.
	time.Sleep(50 * time.Millisecond)
	if now := b.sizes(); now != from {
		b.t.Errorf("%s: %d bytes of work by COMMAND and %d by its child", what, now[0]-from[0], now[1]-from[1])
	}
}

func oneHumanLine(t *testing.T, stderr string, parts ...string) {
	t.Helper()
	if strings.Count(stderr, "\n") != 1 || !strings.HasPrefix(stderr, "interlock: ") {
		t.Errorf("standard error is not one line of interlock's: %q", stderr)
	}
	for _, part := range parts {
		if !strings.Contains(stderr, part) {
			t.Errorf("standard error %q does not say %q", stderr, part)
		}
	}
}

// The error for a mistake says what to type, and never shows a password.
func TestMistakes(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		args string
		code int
		says string
	}{
		{"list", exitMisuse, "set LOCK_URL, or pass --url redis://host:6379 (or --url file:// "},
		{"status n", exitMisuse, "--url"},
		{"break --yes n", exitMisuse, "--url"},
		{"doctor", exitMisuse, "or pass --url redis://"},
		{"doctor --url=", exitMisuse, "empty"},
		{"doctor --url memory://x --url nosuch://x", exitMisuse, "nosuch"},
		{"doctor --url redis://user:a-secret@127.0.0.1:1 memory://x", exitUnavailable, "127.0.0.1:1"},
		{"list redis://user:a-secret@127.0.0.1:1", exitMisuse, "not a lock name"},
		{"list postgres+table://user:a-secret%@127.0.0.1:1", exitMisuse, "not a lock name"},
		{"list --url memory://x redis://user:a-secret@127.0.0.1:1", 0, ""},
		{"list https://example.com/", exitMisuse, "missing store URL"},
		{"list s3a://bucket/", exitMisuse, "missing store URL"},
		{"torture", exitMisuse, "--url"},
		{"bench", exitMisuse, "--url"},
		{"bench x", exitMisuse, "bench --help"},
		{"bench --url memory://x --rounds -1", exitMisuse, "rounds"},
		{"bench --url nosuch://x", exitMisuse, "nosuch"},
		{"bench --url memory://x --html /no/such/folder/x.html", exitMisuse, "--html"},
		{"bench --url redis://user:a-secret@127.0.0.1:1", exitUnavailable, "127.0.0.1:1"},
		{"torture x", exitMisuse, "torture --help"},
		{"torture --url memory://x --for 10ms", exitMisuse, "at least 1s"},
		{"torture --url memory://x --ttl 1ms", exitMisuse, "TTL 1ms"},
		{"torture --url nosuch://x", exitMisuse, "nosuch"},
		{"torture --url memory://x --html /no/such/folder/x.html", exitMisuse, "--html"},
		{"torture --url redis://user:a-secret@127.0.0.1:1", exitUnavailable, "127.0.0.1:1"},
	} {
		_, errOut, code := look(t, strings.Fields(c.args)...)
		if code != c.code || !strings.Contains(errOut, c.says) || strings.Contains(errOut, "a-secret") {
			t.Errorf("interlock %s: exit code %d, %q; want %d and %q", c.args, code, errOut, c.code, c.says)
		}
	}
}
