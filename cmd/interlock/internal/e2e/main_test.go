//go:build unix

package e2e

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
	_ "github.com/interlock-go/lock/all"
	"github.com/interlock-go/lock/cmd/interlock/internal/exitcode"
	"github.com/interlock-go/lock/cmd/interlock/internal/supervise"
	"github.com/interlock-go/lock/internal/harness/child"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// program is the path of the built command.
var program string

// heedSignals has the programs under test not inherit that a signal is ignored,
// as under nohup.
func heedSignals() {
	for _, s := range supervise.ForwardedSignals {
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
	// go test does not know that these tests depend on the command's source, and would repeat an
	// old result after a change. It caches none without this log.
	flag.Parse()
	_ = flag.Set("test.testlogfile", "")
	os.Exit(func() int {
		dir, err := os.MkdirTemp("", "interlock-test-")
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
			return 1
		}
		defer os.RemoveAll(dir)
		program = filepath.Join(dir, "interlock")
		build := exec.Command("go", "build", expect.RaceFlag(), "-ldflags=-s -w", "-o", program, "../..")
		build.Stdout, build.Stderr = os.Stderr, os.Stderr
		if err := build.Run(); err != nil {
			fmt.Fprintln(os.Stderr, "build interlock:", err)
			return 1
		}
		expect.LongTestsByName()
		return m.Run()
	}())
}

// waitTimeout bounds every wait for something that must come.
const waitTimeout = 30 * time.Second

// takenGrace is how long COMMAND may go on if another may already have its lock.
const takenGrace = time.Second

// process is an interlock that runs.
type process struct {
	t      *testing.T
	cmd    *exec.Cmd
	input  *os.File    // to COMMAND's standard input
	lines  chan string // of COMMAND's standard output
	stderr *bytes.Buffer
	ended  <-chan struct{}
}

// stores are the values of --url and --second-url.
type stores struct{ url, second string }

// entryLine is a line of status, list or watch with --json.
type entryLine struct{ Name, State, Owner string }

// isHeld reports whether the result of lock.Inspect has a holder.
func isHeld(all []lock.Entry) bool { return len(all) > 0 && !all[0].Waits }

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
	case <-time.After(waitTimeout):
		p.t.Fatalf("interlock %q has not ended within %v", p.cmd.Args[1:], waitTimeout)
	}
	return p.cmd.ProcessState.ExitCode()
}

// expect waits for a line of COMMAND's output.
func (p *process) expect(want string) {
	p.t.Helper()
	timeout := time.After(waitTimeout)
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
			p.t.Fatalf("no line %q from COMMAND within %v", want, waitTimeout)
		}
	}
}

// line waits for the next line of COMMAND's output.
func (p *process) line() string {
	p.t.Helper()
	select {
	case line := <-p.lines:
		return line
	case <-time.After(waitTimeout):
		p.t.Fatalf("no line from COMMAND within %v", waitTimeout)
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
	expect.Within(t, waitTimeout, what, ok)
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
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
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
		{"list", exitcode.Misuse, "set LOCK_URL, or pass --url redis://host:6379 (or --url file:// "},
		{"status n", exitcode.Misuse, "--url"},
		{"break --yes n", exitcode.Misuse, "--url"},
		{"doctor", exitcode.Misuse, "or pass --url redis://"},
		{"doctor --url=", exitcode.Misuse, "empty"},
		{"doctor --url memory://x --url nosuch://x", exitcode.Misuse, "nosuch"},
		{"doctor --url redis://user:a-secret@127.0.0.1:1 memory://x", exitcode.Unavailable, "127.0.0.1:1"},
		{"list redis://user:a-secret@127.0.0.1:1", exitcode.Misuse, "not a lock name"},
		{"list postgres+table://user:a-secret%@127.0.0.1:1", exitcode.Misuse, "not a lock name"},
		{"list --url memory://x redis://user:a-secret@127.0.0.1:1", 0, ""},
		{"list https://example.com/", exitcode.Misuse, "missing store URL"},
		{"list s3a://bucket/", exitcode.Misuse, "missing store URL"},
		{"torture", exitcode.Misuse, "--url"},
		{"bench", exitcode.Misuse, "--url"},
		{"bench x", exitcode.Misuse, "bench --help"},
		{"bench --url memory://x --rounds -1", exitcode.Misuse, "rounds"},
		{"bench --url nosuch://x", exitcode.Misuse, "nosuch"},
		{"bench --url memory://x --html /no/such/folder/x.html", exitcode.Misuse, "--html"},
		{"bench --url redis://user:a-secret@127.0.0.1:1", exitcode.Unavailable, "127.0.0.1:1"},
		{"torture x", exitcode.Misuse, "torture --help"},
		{"torture --url memory://x --for 10ms", exitcode.Misuse, "at least 1s"},
		{"torture --url memory://x --ttl 1ms", exitcode.Misuse, "TTL 1ms"},
		{"torture --url nosuch://x", exitcode.Misuse, "nosuch"},
		{"torture --url memory://x --html /no/such/folder/x.html", exitcode.Misuse, "--html"},
		{"torture --url redis://user:a-secret@127.0.0.1:1", exitcode.Unavailable, "127.0.0.1:1"},
	} {
		_, errOut, code := look(t, strings.Fields(c.args)...)
		if code != c.code || !strings.Contains(errOut, c.says) || strings.Contains(errOut, "a-secret") {
			t.Errorf("interlock %s: exit code %d, %q; want %d and %q", c.args, code, errOut, c.code, c.says)
		}
	}
}
