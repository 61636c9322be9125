//go:build unix

package e2e

import (
	"encoding/json"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/cmd/interlock/internal/exitcode"
	"github.com/interlock-go/lock/internal/harness/child"
	"github.com/interlock-go/lock/internal/harness/testserver"
)

func TestRedisTwoRunsExclude(t *testing.T) {
	t.Parallel()
	testExclusion(t, testserver.NeedRedis(t, testserver.RedisOptions{}).URL())
}

// The store's TTL, not the kernel, ends the lock here; COMMAND must be dead
// before that.
func TestRedisCommandIsDeadBeforeARivalHasTheLock_Long(t *testing.T) {
	const ttl = 3 * time.Second
	server := testserver.NeedRedis(t, testserver.RedisOptions{})
	l := rival(t, server.URL())
	for _, test := range []struct {
		name   string
		rounds int
		kill   func(t *testing.T, p *process)
		code   int // interlock's own; 0: it was killed
	}{
		{"killed", 3, func(_ *testing.T, p *process) { p.signal(syscall.SIGKILL) }, 0},
		{"stopped", 5, func(_ *testing.T, p *process) { p.signal(syscall.SIGSTOP) }, exitcode.Lost},
		{"guard killed", 3, func(t *testing.T, p *process) { mustKill(t, guardOf(t, p), syscall.SIGKILL) }, exitcode.OS},
	} {
		t.Run(test.name, func(t *testing.T) {
			for range test.rounds {
				work := newBusy(t)
				p := start(t, server.URL(), append([]string{"--ttl=" + ttl.String(), "n", "--"}, work.argv()...)...)
				work.mustWork()
				test.kill(t, p)
				began := time.Now()
				h := take(t, l, "n")
				took := time.Since(began)
				work.mustRest("after a rival had the lock")
				if took > ttl+3*time.Second {
					t.Errorf("the lock was free after %v, with a TTL of %v", took, ttl)
				}
				if err := h.Release(t.Context()); err != nil {
					t.Fatal(err)
				}
				if test.code != 0 {
					_ = p.cmd.Process.Signal(syscall.SIGCONT)
					p.mustEnd(test.code)
				}
			}
		})
	}
}

func TestRedisRemovedKeyEndsCommand(t *testing.T) {
	server := testserver.NeedRedis(t, testserver.RedisOptions{})
	p := start(t, server.URL()+"?prefix=removed:", "--ttl=3s", "n", "--", "sh", "-c",
		`exec 2>/dev/null; trap "echo told; exit 5" TERM; echo ready; while :; do sleep 0.01; done`)
	p.expect("ready")
	client := redis.NewClient(&redis.Options{Addr: server.Addr()})
	defer client.Close()
	keys, err := client.Keys(t.Context(), "removed:*").Result()
	if err != nil || len(keys) == 0 {
		t.Fatalf("keys %q, %v", keys, err)
	}
	if err := client.Del(t.Context(), keys...).Err(); err != nil {
		t.Fatal(err)
	}
	p.expect("told")
	p.mustEnd(exitcode.Lost)
	oneHumanLine(t, p.errors(), "lost", `"n"`)
}

// The answer to the renewal that found the lock taken away gives the guard no more time.
func TestRedisRemovedKeyAndStoppedInterlock(t *testing.T) {
	server := testserver.NeedRedis(t, testserver.RedisOptions{})
	work, told := newBusy(t), filepath.Join(t.TempDir(), "told")
	p := start(t, server.URL()+"?prefix=stopped:", "--ttl=12s", "n", "--", "sh", "-c",
		`trap ": >$0" TERM; while :; do echo x >>"$1"; done`, told, work.files[0])
	poll(t, "COMMAND works", func() bool { return work.sizes()[0] > 0 })
	client := redis.NewClient(&redis.Options{Addr: server.Addr()})
	defer client.Close()
	keys, err := client.Keys(t.Context(), "stopped:*").Result()
	if err != nil || len(keys) == 0 {
		t.Fatalf("keys %q, %v", keys, err)
	}
	if err := client.Del(t.Context(), keys...).Err(); err != nil {
		t.Fatal(err)
	}
	poll(t, "COMMAND is told to end", func() bool { _, err := os.Stat(told); return err == nil })
	time.Sleep(takenGrace / 5)
	p.signal(syscall.SIGSTOP)
	time.Sleep(takenGrace + time.Second)
	work.mustRest("two seconds after another could have the lock")
	p.signal(syscall.SIGCONT)
	p.mustEnd(exitcode.Lost)
}

// While the server is away, watch does not say that the lock is free; afterwards it does.
func TestRedisAwayIsNotFree(t *testing.T) {
	t.Parallel()
	server := testserver.NeedRedis(t, testserver.RedisOptions{Dir: t.TempDir()})
	name := "n\x01"
	out, outWrite, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer out.Close()
	cmd := exec.Command(program, "watch", "--json", "--url", server.URL(), name)
	cmd.Stdout = outWrite
	watch, err := child.Start(cmd, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer watch.Kill()
	_ = outWrite.Close()
	_ = out.SetReadDeadline(time.Now().Add(3 * waitTimeout))
	lines := json.NewDecoder(out)
	for _, step := range []struct {
		want string
		then func() error
	}{{"free", server.Kill}, {"unknown", server.Restart}, {"free", func() error { return nil }}} {
		l := entryLine{State: "unknown"}
		for again := true; again; again = l.State == "unknown" && step.want == "free" { // it says so each second
			if err := lines.Decode(&l); err != nil {
				t.Fatal(err)
			}
		}
		if l.Name != name || l.State != step.want {
			t.Fatalf("%+v; want the state %s", l, step.want)
		}
		if err := step.then(); err != nil {
			t.Fatal(err)
		}
	}
}

// While the server does not answer, COMMAND is told to end in time, and is dead
// before the lock can be another's.
func TestRedisAwayEndsCommand(t *testing.T) {
	const ttl = 5 * time.Second
	server := testserver.NeedRedis(t, testserver.RedisOptions{Dir: t.TempDir()})
	work := newBusy(t)
	deaf := start(t, server.URL(), append([]string{"--quiet", "--ttl=" + ttl.String(), "deaf", "--"}, work.argv()...)...)
	work.mustWork()
	good := start(t, server.URL(), "--quiet", "--ttl="+ttl.String(), "good", "--", "sh", "-c",
		`exec 2>/dev/null; trap "echo told; exit 0" TERM; echo ready; while :; do sleep 0.01; done`)
	good.expect("ready")
	if err := server.Pause(); err != nil {
		t.Fatal(err)
	}
	paused := time.Now()
	good.expect("told")
	deadline := paused.Add(ttl)
	time.Sleep(time.Until(deadline))
	work.mustRest("one TTL after the server stopped to answer")
	if err := server.Resume(); err != nil {
		t.Fatal(err)
	}
	good.mustEnd(exitcode.Lost)
	deaf.mustEnd(exitcode.Lost)
	oneHumanLine(t, good.errors(), `"good"`)
	oneHumanLine(t, deaf.errors(), `"deaf"`)
}

// An outage that is shorter than the TTL does no harm.
func TestRedisBlipIsSurvived_Long(t *testing.T) {
	t.Parallel()
	server := testserver.NeedRedis(t, testserver.RedisOptions{Dir: t.TempDir()})
	p := start(t, server.URL(), "--ttl=30s", "n", "--", "sh", "-c", "echo ready; read x; exit 4")
	p.expect("ready")
	if err := server.Pause(); err != nil {
		t.Fatal(err)
	}
	time.Sleep(10500 * time.Millisecond) // one renewal falls into it
	if err := server.Resume(); err != nil {
		t.Fatal(err)
	}
	time.Sleep(12 * time.Second) // past the SIGTERM that a lock without renewal would get
	p.closeInput()
	p.mustEnd(4)
}

func TestRedisToken(t *testing.T) {
	server := testserver.NeedRedis(t, testserver.RedisOptions{})
	show := []string{"n", "--", "sh", "-c", `echo "token=$LOCK_TOKEN ${LOCK_TOKEN+set}"`}
	t.Setenv("LOCK_TOKEN", "7") // of a run around this one
	none := start(t, server.URL(), show...)
	none.expect("token= ")
	none.mustEnd(0)
	some := start(t, server.URL()+"?fencing=counter", show...)
	if line := some.line(); line == "token= " || strings.HasPrefix(line, "token=7 ") || !strings.HasSuffix(line, " set") {
		t.Errorf("with a counter: %q", line)
	}
	some.mustEnd(0)
}

func TestRedisUnavailable(t *testing.T) {
	code, stderr := run(t, "redis://127.0.0.1:1", "n", "--", "true")
	if code != exitcode.Unavailable {
		t.Errorf("exit code %d, want %d", code, exitcode.Unavailable)
	}
	oneHumanLine(t, stderr, "127.0.0.1:1")
}

// With --wait interlock also waits for the store.
func TestRedisWaitsForTheStore(t *testing.T) {
	t.Parallel()
	server := testserver.NeedRedis(t, testserver.RedisOptions{Dir: t.TempDir()})
	if err := server.Kill(); err != nil {
		t.Fatal(err)
	}
	began := time.Now()
	if code, stderr := run(t, server.URL(), "--wait=1s", "n", "--", "true"); code != exitcode.Unavailable {
		t.Errorf("exit code %d, want %d: %s", code, exitcode.Unavailable, stderr)
	}
	if waited := time.Since(began); waited < time.Second {
		t.Errorf("waited for %v", waited)
	}
	p := start(t, server.URL(), "--wait=1m", "n", "--", "true")
	if err := server.Restart(); err != nil {
		t.Fatal(err)
	}
	p.mustEnd(0)
}

// If an outage were reported as a held lock, a job that is skipped when another host runs
// it would run nowhere.
func TestRedisGoesAwayDuringTheWait(t *testing.T) {
	t.Parallel()
	server := testserver.NeedRedis(t, testserver.RedisOptions{Dir: t.TempDir()})
	holder, err := lock.Open(t.Context(), server.URL())
	if err != nil {
		t.Fatal(err)
	}
	defer holder.Close() // which says that the store is away
	take(t, holder, "n")
	p := start(t, server.URL(), "--wait=5s", "n", "--", "true")
	poll(t, "it waits", func() bool {
		all, err := lock.Inspect(t.Context(), holder, "n")
		return err == nil && len(all) == 2
	})
	if err := server.Kill(); err != nil {
		t.Fatal(err)
	}
	p.mustEnd(exitcode.Unavailable)
}

func TestRedisSlots(t *testing.T) {
	url := testserver.NeedRedis(t, testserver.RedisOptions{}).URL()
	slots := map[string]bool{}
	for range 2 {
		p := start(t, url, "--slots=2", "--owner=batch", "n", "--", "sh", "-c", `echo "$LOCK_SLOT"; exec cat`)
		slots[p.line()] = true
		t.Cleanup(func() { p.closeInput(); p.mustEnd(0) })
	}
	if !slots["0"] || !slots["1"] {
		t.Errorf("LOCK_SLOT of the two: %v", slots)
	}
	if code, stderr := run(t, url, "--slots=2", "n", "--", "true"); code != exitcode.Held {
		t.Errorf("a third: exit code %d: %s", code, stderr)
	}
	if _, errOut, code := look(t, "break", "--yes", "--url", url, "n"); code != exitcode.Misuse || !strings.Contains(errOut, "stop batch") {
		t.Errorf("break: exit code %d: %s", code, errOut)
	}
}

func TestRedisMinHold(t *testing.T) {
	t.Parallel()
	server := testserver.NeedRedis(t, testserver.RedisOptions{Own: true})
	l := rival(t, server.URL())
	began := time.Now()
	if code, stderr := run(t, server.URL(), "--min-hold=6s", "n", "--", "sh", "-c", "exit 3"); code != 3 {
		t.Errorf("exit code %d: %s", code, stderr)
	}
	// Redis keeps the lock, so nobody has to wait for the exit code.
	if _, err := l.TryAcquire(t.Context(), "n"); !errors.Is(err, lock.ErrHeld) {
		t.Errorf("after the end of interlock: %v, want ErrHeld", err)
	}
	take(t, l, "n")
	if held := time.Since(began); held < 6*time.Second {
		t.Errorf("held for %v", held)
	}
}
