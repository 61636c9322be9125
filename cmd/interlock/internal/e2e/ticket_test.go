//go:build unix

package e2e

import (
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/cmd/interlock/internal/exitcode"
	"github.com/interlock-go/lock/internal/harness/child"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func TestTicket_Mistakes(t *testing.T) {
	t.Parallel()
	for args, says := range map[string]string{
		`acquire n`:                                         "--for must say",
		`acquire --for=-1s n`:                               "negative",
		`acquire --for=60 n`:                                "unit",
		`acquire --for=1ms n`:                               "minimum",
		`acquire --for=99d n`:                               "maximum",
		`acquire --for=1h -E=256 n`:                         "255",
		`acquire --for=1h redis://u:XZQ@h`:                  "has a password",
		`acquire --for=1h --url memory://x redis://u:XZQ@h`: "has a password",
		`extend ilk1_x`:                                     "--for must say",
		`release`:                                           "missing ticket",
		`release ""`:                                        "empty",
		`release redis://u:XZQ@h`:                           "not a ticket",
		`run --ticket "" -- echo RAN`:                       "empty",
		`run --ticket "" n -- echo RAN`:                     "no lock name",
		`run --ticket $UNSET -- echo RAN`:                   "expected a ticket",
		`run --ticket $UNSET -q -- echo RAN`:                "not a ticket",
		`run --ticket ilk1_x -- echo RAN`:                   "damaged",
		`run --ticket x --slots=2 -- echo RAN`:              "--slots",
		`run --ticket x --once-per=1h -- echo x`:            "--once-per",
	} {
		out, code := script(t, `LOCK_URL=memory://x "$0" `+args)
		if code != exitcode.Misuse || !strings.Contains(out, says) || strings.Contains(out, "RAN") || strings.Contains(out, "XZQ") {
			t.Errorf("%s: exit code %d, want %d and %q: %s", args, code, exitcode.Misuse, says, out)
		}
	}
	mustPrint(t, exitcode.Misuse, "missing store URL", "acquire", "--for=1h", "n")
	mustPrint(t, exitcode.Misuse, "missing store URL", "run", "--ticket=x", "--", "true")
}

func TestAcquire_PrintsOnlyTheTicket(t *testing.T) {
	t.Parallel()
	url := testserver.NeedRedis(t, testserver.RedisOptions{Own: true}).URL()
	out, errOut, code := look(t, "acquire", "--url", url, "--for=1d", "n")
	ticket, ok := strings.CutSuffix(out, "\n")
	if code != 0 || !ok || len(strings.Fields(out)) != 1 {
		t.Fatalf("exit code %d, output %q: %s", code, out, errOut)
	}
	if out, errOut, code := look(t, "acquire", "--url", url, "--for=1h", "-q", "-E=9", "n"); code != 9 || out+errOut != "" {
		t.Errorf("held: exit code %d, output %q", code, out+errOut)
	}
	if _, err := lock.Resume(expect.Context(t), rival(t, url), ticket); err != nil {
		t.Fatal(err)
	}
	startLogged(t, url, "--ticket", ticket, "--wait=forever", "--", "true").says("waiting for the ticket: ")
}

// If nobody gets the ticket, nobody would release the lock.
func TestAcquire_TicketIsNotDelivered(t *testing.T) {
	t.Parallel()
	url := testserver.NeedRedis(t, testserver.RedisOptions{Own: true}).URL()
	l := rival(t, url)
	for name, want := range map[string]int{"closed": exitcode.OS, "full": exitcode.Signal + int(syscall.SIGTERM)} {
		reader, writer, err := os.Pipe()
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _, _ = reader.Close(), writer.Close() })
		if name == "closed" {
			_ = reader.Close()
		}
		_ = writer.SetWriteDeadline(time.Now().Add(time.Second))
		_, _ = writer.Write(make([]byte, 1<<20)) // fills the pipe
		cmd := exec.Command(program, "acquire", "--url", url, "--for=1h", name)
		cmd.Stdout = writer
		started, err := child.Start(cmd, nil)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = cmd.Process.Kill() })
		p := &process{t: t, cmd: cmd, ended: started.Ended()}
		if name == "full" {
			poll(t, "the lock is detached", func() bool {
				all, _ := lock.Inspect(t.Context(), l, name)
				return isHeld(all) && all[0].Left > lock.DefaultTTL
			})
			p.signal(syscall.SIGTERM)
		}
		if code := p.wait(); code != want {
			t.Errorf("%s pipe: exit code %d, want %d", name, code, want)
		}
		if _, err := l.TryAcquire(t.Context(), name); err != nil {
			t.Errorf("%s pipe: %v", name, err)
		}
	}
}
