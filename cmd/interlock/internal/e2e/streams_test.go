//go:build unix

package e2e

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/cmd/interlock/internal/exitcode"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// fullPipe returns a pipe on which the next write blocks. It is filled with newlines.
func fullPipe(t *testing.T) (r, w *os.File) {
	t.Helper()
	r, w, err := os.Pipe()
	expect.OK(t, err)
	t.Cleanup(func() { _, _ = r.Close(), w.Close() })
	fd := int(w.Fd())
	expect.OK(t, syscall.SetNonblock(fd, true))
	for _, size := range []int{4096, 1} {
		for err = nil; err == nil; {
			_, err = syscall.Write(fd, []byte(strings.Repeat("\n", size)))
		}
	}
	expect.OK(t, syscall.SetNonblock(fd, false))
	return r, w
}

// startStuck starts a subcommand whose standard output and error are a full pipe.
func startStuck(t *testing.T, args ...string) (p *process, output *os.File) {
	t.Helper()
	output, w := fullPipe(t)
	return startWith(t, func(cmd *exec.Cmd) { cmd.Args, cmd.Stdout, cmd.Stderr = append(cmd.Args[:1], args...), w, w }, ""), output
}

func awaitHolder(t *testing.T, l lock.Locker) (holder lock.Entry) {
	t.Helper()
	poll(t, "the lock is held", func() bool {
		all, _ := lock.Inspect(t.Context(), l, "n")
		if isHeld(all) {
			holder = all[0]
		}
		return isHeld(all)
	})
	return holder
}

// The processes run at the same time, since each waits some seconds for its reader.
func TestFullPipe_KeepsNoLockAndNoProcess(t *testing.T) {
	t.Parallel()
	redisURL := testserver.NeedRedis(t, testserver.RedisOptions{Own: true}).URL()
	done, lost, acquired := redisURL+"?prefix=done", fileURL(t), redisURL+"?prefix=acquired"
	start(t, done, "--skip-if-done=1h", "n", "--", "true").mustEnd(0)
	skipper, _ := startStuck(t, "run", "--url", done, "--skip-if-done=1h", "n", "--", "false")
	loser, _ := startStuck(t, "run", "--url", lost, "--ttl=1s", "n", "--", "sleep", "600")
	acquirer, _ := startStuck(t, "acquire", "--url", acquired, "--for=1h", "n")
	refused, _ := startStuck(t, "run", "--no-such-flag")

	l := rival(t, lost)
	expect.OK(t, lock.Break(expect.Context(t), l, awaitHolder(t, l)))
	for url, c := range map[string]struct {
		*process
		code int
	}{done: {skipper, 0}, lost: {loser, exitcode.Lost}, acquired: {acquirer, exitcode.OS}, fileURL(t): {refused, exitcode.Misuse}} {
		t.Run(c.cmd.Args[1], func(t *testing.T) {
			c.t = t
			c.mustEnd(c.code)
			_, err := rival(t, url).TryAcquire(t.Context(), "n")
			expect.OK(t, err)
		})
	}
}

func TestFullPipe_Signal_EndsWatch(t *testing.T) {
	t.Parallel()
	_, w := fullPipe(t)
	messages, messagesWrite, err := os.Pipe()
	expect.OK(t, err)
	defer messages.Close()
	p := startWith(t, func(cmd *exec.Cmd) {
		cmd.Args, cmd.Stdout, cmd.Stderr = []string{program, "watch", "--url", fileURL(t), "n"}, w, messagesWrite
	}, "")
	expect.OK(t, messagesWrite.Close())
	expect.OK(t, messages.SetReadDeadline(time.Now().Add(waitTimeout)))
	_, err = bufio.NewReader(messages).ReadString('\n') // it comes just before the first result
	expect.OK(t, err)
	p.signal(syscall.SIGTERM)
	p.mustEnd(exitcode.OfSignal(syscall.SIGTERM))
}

func TestFullPipe_SlowReader_GetsTheMessage(t *testing.T) {
	t.Parallel()
	url := fileURL(t)
	take(t, rival(t, url), "n")
	for _, format := range []string{"--json=false", "--json"} {
		_, output := startStuck(t, "run", "--url", url, format, "n", "--", "true")
		time.Sleep(1500 * time.Millisecond) // the reader's pause
		expect.OK(t, output.SetReadDeadline(time.Now().Add(waitTimeout)))
		for lines := bufio.NewScanner(output); !strings.Contains(lines.Text(), "held"); {
			if !lines.Scan() {
				t.Fatalf("%s: no message that the lock is held: %v", format, lines.Err())
			}
		}
	}
}

// garblingRedis answers every command with an error that has control characters.
func garblingRedis(t *testing.T) (url string) {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	expect.OK(t, err)
	t.Cleanup(func() { _ = listener.Close() })
	go func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			go func() {
				defer conn.Close()
				for lines := bufio.NewScanner(conn); lines.Scan(); {
					if strings.HasPrefix(lines.Text(), "*") {
						_, _ = io.WriteString(conn, "-WRONGPASS garbled\x1b[2J\a\u009b\x7f\u202e\r\n")
					}
				}
			}()
		}
	}()
	return fmt.Sprint("redis://", listener.Addr())
}

func TestControlCharacters_FromAStore_AreEscaped(t *testing.T) {
	t.Parallel()
	garbling, files := garblingRedis(t), fileURL(t)
	_, err := rival(t, files).TryAcquire(t.Context(), "n", lock.Owner("garbled\x1b[2J\u009b\x7f\u202e"))
	expect.OK(t, err)
	for _, line := range []string{
		"bench --rounds=1 --for=1ms memory://x " + garbling, "bench --json --rounds=1 --for=1ms memory://x " + garbling,
		"doctor " + garbling, "torture " + garbling, "list --url " + garbling, "watch n --url " + garbling, "run --url " + garbling + " n -- true",
		"list --url " + files, "status --json n --url " + files, "run --json --url " + files + " n -- true",
	} {
		out, errOut, _ := look(t, strings.Fields(line)...)
		if all := out + errOut; !strings.Contains(all, "garbled") || strings.ContainsAny(all, "\x1b\a\u009b\x7f\u202e") {
			t.Errorf("interlock %s prints %q", line, all[max(0, len(all)-300):])
		}
	}
}
