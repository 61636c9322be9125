//go:build unix

package e2e

import (
	"errors"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/cmd/interlock/internal/exitcode"
	"github.com/interlock-go/lock/cmd/interlock/internal/supervise"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// drainingWorker answers SIGTERM by draining until its input ends.
const drainingWorker = `sh -c 'exec 2>/dev/null; trap "trap \"\" TERM; echo draining; read x; echo drained; exit" TERM; echo ready; while :; do sleep 0.05; done'`

func mustBeHeld(t *testing.T, l lock.Locker, name string) {
	t.Helper()
	if _, err := l.Acquire(expect.Context(t), name, lock.MaxWait(time.Second)); err == nil {
		t.Fatal("a rival got the lock")
	}
	if _, err := l.TryAcquire(t.Context(), name); !errors.Is(err, lock.ErrHeld) {
		t.Fatalf("%v, want ErrHeld", err)
	}
}

func awaitWaiter(t *testing.T, l lock.Locker, name string) {
	t.Helper()
	poll(t, "a run waits", func() bool {
		all, err := lock.Inspect(t.Context(), l, name)
		return err == nil && len(all) == 2
	})
}

// testDrain sends SIGTERM to p, whose shell runs drainingWorker.
func testDrain(t *testing.T, p *process, url string) {
	l := rival(t, url)
	p.expect("ready")
	p.signal(syscall.SIGTERM)
	p.expect("draining")
	mustBeHeld(t, l, "n")
	p.closeInput()
	p.expect("drained")
	p.mustEnd(143)
	take(t, l, "n")
}

func TestMaxHoldIsNotCutShort(t *testing.T) {
	t.Parallel()
	for _, args := range [][]string{{"", "--max-hold=1s"}, {"?max_hold=1s", "--quiet"}} {
		began := time.Now()
		p := start(t, fileURL(t)+args[0], args[1], "n", "--", "sh", "-c", "echo ready; read x")
		p.expect("ready")
		p.mustEnd(exitcode.Lost)
		if took := time.Since(began); took < time.Second {
			t.Errorf("%q: ended after %v", args, took)
		}
		oneHumanLine(t, p.errors(), "--max-hold 1s")
	}
	start(t, fileURL(t), "--max-hold=2562047h47m16s", "n", "--", "sleep", "0.1").mustEnd(0)
}

// A run that waited has as much time to shut down as any other.
func TestKillGraceAfterAWait_Long(t *testing.T) {
	t.Parallel()
	server := testserver.NeedRedis(t, testserver.RedisOptions{Own: true})
	l := rival(t, server.URL())
	h := take(t, l, "n")
	p := start(t, server.URL(), "--wait=1m", "--ttl=16s", "n", "--", "sh", "-c", drainingWorker+"; echo done")
	awaitWaiter(t, l, "n")
	if err := h.Release(t.Context()); err != nil {
		t.Fatal(err)
	}
	p.expect("ready")
	p.signal(syscall.SIGSTOP)
	p.expect("draining")
	time.Sleep(time.Second) // of four
	p.closeInput()
	p.expect("drained")
	p.signal(syscall.SIGCONT)
	p.mustEnd(exitcode.Lost)
}

// ZooKeeper confirms less of the TTL than other stores. That must not look like failing renewals.
func TestShortestTTLOnStockZooKeeper_Long(t *testing.T) {
	t.Parallel()
	url := testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{Stock: true}).URL()
	ttl := rival(t, url).Guarantees().MinTTL
	p := start(t, url, "--ttl="+ttl.String(), "n", "--", "sh", "-c", "echo ready; cat")
	p.expect("ready")
	time.Sleep(2 * ttl)
	p.closeInput()
	p.mustEnd(0)
}

func TestConflictExitCode(t *testing.T) {
	t.Parallel()
	url := fileURL(t)
	start(t, url, "-E", "0", "n", "--", "sh", "-c", "exit 75").mustEnd(75)
	take(t, rival(t, url), "n")
	start(t, url, "-E", "0", "n", "--", "false").mustEnd(0)
	start(t, url, "--conflict-exit-code=9", "--wait=1s", "n", "--", "true").mustEnd(9)
	start(t, "file:///dev/null/x", "-E", "0", "n", "--", "true").mustEnd(exitcode.Unavailable)
	start(t, url, "-E", "256", "n", "--", "true").mustEnd(exitcode.Misuse)
}

func TestSkipIfDone(t *testing.T) {
	t.Parallel()
	url := testserver.NeedRedis(t, testserver.RedisOptions{Own: true}).URL()
	l := rival(t, url)
	for name, test := range map[string]struct {
		end  func(*process)
		want string
	}{
		"succeeded":  {func(p *process) { p.input.WriteString("\n") }, ""},
		"failed":     {(*process).closeInput, "ran"},
		"terminated": {func(p *process) { p.signal(syscall.SIGTERM) }, "ran"},
		"killed":     {func(p *process) { p.signal(syscall.SIGKILL) }, "ran"},
	} {
		t.Run(name, func(t *testing.T) {
			pod := func(script string) *process {
				return start(t, url, "--ttl=5s", "--wait=2m", "-E", "0", "--skip-if-done=1h", name, "--", "sh", "-c", script)
			}
			first := pod(`trap "exit 0" TERM; sh -c 'echo ready; read x'`)
			first.expect("ready")
			second := pod("echo ran")
			awaitWaiter(t, l, name)
			test.end(first)
			if name == "terminated" && !strings.Contains(first.errors(), "may run again") {
				t.Errorf("the run that is not recorded says %q", first.errors())
			}
			if got := second.line(); got != test.want {
				t.Errorf("the second run printed %q, want %q", got, test.want)
			}
			second.mustEnd(0)
			pod("exit 9").mustEnd(0)
		})
	}
	for _, args := range [][]string{{"--slots=2", "n"}, {"--min-hold=1s", "n"}, {"-q", strings.Repeat("n", lock.MaxNameLen)}} {
		start(t, url, "--skip-if-done=1s", args[0], args[1], "--", "true").mustEnd(exitcode.Misuse)
	}
}

// Connecting may take longer than --wait, as after a slow DNS look-up.
func TestShortWaitMakesOneAttempt(t *testing.T) {
	t.Parallel()
	proxy, err := faultproxy.New(testserver.NeedRedis(t, testserver.RedisOptions{Own: true}).Addr())
	if err != nil {
		t.Fatal(err)
	}
	defer proxy.Close()
	proxy.SetMode(faultproxy.Delay(50 * time.Millisecond))
	url := "redis://" + proxy.Addr()
	start(t, url, "--wait=20ms", "n", "--", "true").mustEnd(0)
	start(t, url, "--wait=20ms", "n", "--", program, "run", "--wait=20ms", "n", "--", "true").mustEnd(exitcode.Held)
}

func TestMaxHold_WaitForSecondLock_DoesNotCount_Long(t *testing.T) {
	t.Parallel()
	url := fileURL(t)
	h := take(t, rival(t, url), "z")
	p := startLogged(t, url, daily(firstDay, "cat", "--lock=z", "--wait=5m", "--max-hold=5s")...)
	p.says("lock z: held by")
	time.Sleep(2 * supervise.MaxKillGrace) // what the Locker allows beyond --max-hold
	if err := h.Release(expect.Context(t)); err != nil {
		t.Fatal(err)
	}
	p.mustEnd(exitcode.Lost)
	p.says("exceeded --max-hold 5s")
}
