package e2e

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/cmd/interlock/internal/exitcode"
	"github.com/interlock-go/lock/cmd/interlock/internal/supervise"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/once"
)

// stubbornDaemon has left the job's session, and ends only with SIGKILL.
var stubbornDaemon = jobLeftover{start: "(setsid nohup " + silently + " &)", script: `trap "" TERM; ` + sleeper}

func startPeriod(t *testing.T, left jobLeftover, flags ...string) *endingRun {
	t.Helper()
	return startEnding(t, left, noTerminal, append(flags, "--once-per=1d", "--ttl=2s", "-q")...)
}

// endsWith checks the exit code, and that the period is recorded and the leftover runs only after a success.
func (r *endingRun) endsWith(code int, success bool) {
	r.t.Helper()
	got := r.wait()
	last, err := once.Last(r.t.Context(), rival(r.t, "file://"+r.dir), "n")
	if got != code || err != nil || last.IsZero() == success || r.left.runs() != success {
		r.t.Errorf("exit code %d, record %v (%v), leftover runs: %v; want %d, success: %v", got, last, err, r.left.runs(), code, success)
	}
}

func TestPeriodEnding_SuccessLeavesDaemon_WarnsDespiteQuiet(t *testing.T) {
	t.Parallel()
	r := startPeriod(t, stubbornDaemon)
	exits(0)(r)
	r.endsWith(0, true)
	oneHumanLine(t, r.read("stderr"), fmt.Sprintf(" %d (", r.left.inner), `without lock "n"`)
}

func TestPeriodEnding_RecordFails_WarnsOfOverlap(t *testing.T) {
	t.Parallel()
	proxy, err := faultproxy.New(testserver.NeedRedis(t, testserver.RedisOptions{Own: true}).Addr())
	if err != nil {
		t.Fatal(err)
	}
	r := startEnding(t, stubbornDaemon, noTerminal, "--url=redis://"+proxy.Addr(), "--once-per=1d", "--lock=db", "--ttl=10m")
	proxy.Close()
	exits(0)(r)
	r.says("waiting for the record of n")
	r.signal(syscall.SIGTERM)
	if code := r.wait(); code != exitcode.Unavailable || !r.left.runs() || strings.Count(r.read("stderr"), "was not recorded") != 1 {
		t.Errorf("exit code %d, daemon runs: %v", code, r.left.runs())
	}
	r.says("to end them: kill", "the next attempt may overlap them")
}

func TestPeriodEnding_ExitZeroAfterSignal_EndsWorkerAndWarns(t *testing.T) {
	t.Parallel()
	for _, s := range supervise.EndingSignals {
		t.Run(s.String(), func(t *testing.T) {
			t.Parallel()
			r := startPeriod(t, jobLeftover{start: stubbornDaemon.start, script: sleeper}, "--json")
			r.trap("'exit 0' TERM INT HUP QUIT")
			r.signal(s.(syscall.Signal))
			r.endsWith(0, false)
			if !strings.Contains(r.read("stderr"), `"level":"WARN","msg":"not-recorded"`) {
				t.Error("no warning")
			}
		})
	}
}

func TestPeriodEnding_WorkerDrains_KeepsTheLock(t *testing.T) {
	t.Parallel()
	r := startPeriod(t, jobLeftovers[len(jobLeftovers)-1])
	r.trap("'exit 0' TERM")
	r.signal(syscall.SIGTERM)
	r.says("command has ended; keeping lock")
	mustBeHeld(t, rival(t, "file://"+r.dir), "n") // for two grace periods
	r.openGate()
	r.endsWith(0, false)
	r.says("not recorded")
}

// The guard sees a success, and interlock a signal. Either may count, but for both the record and the worker.
func TestPeriodEnding_SignalAfterGuardEnded_RecordsOrKills(t *testing.T) {
	t.Parallel()
	for range 4 {
		r := startPeriod(t, stubbornDaemon)
		r.stop(jobProcess{outer: r.cmd.Process.Pid})
		exits(0)(r)
		r.awaitState(jobProcess{outer: r.command.parent}, 'Z')
		r.signal(syscall.SIGTERM)
		r.signal(syscall.SIGCONT)
		r.wait()
		r.endsWith(0, !strings.Contains(r.read("stderr"), "not recorded"))
	}
}

func TestFurtherLock_JobFailsOrLosesOne_KeepsTheOtherUntilWorkerIsDead(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		lost, kept, says string
		code             int
	}{
		{"", "db", `keeping lock "n" and lock "db"`, 3},
		{"db", "n", `lock "db" lost`, exitcode.Lost},
		{"n", "db", `lock "n" lost`, exitcode.Lost},
	} {
		t.Run("lost="+c.lost, func(t *testing.T) {
			t.Parallel()
			r := startPeriod(t, stubbornDaemon, "--lock=db")
			if c.lost == "" {
				exits(3)(r)
			} else if err := os.Remove(filepath.Join(r.dir, fmt.Sprintf("%x.lock", sha256.Sum256([]byte(c.lost))))); err != nil {
				t.Fatal(err)
			}
			take(t, rival(t, "file://"+r.dir), c.kept)
			if r.left.runs() {
				t.Error("the worker ran when a rival had the lock")
			}
			r.endsWith(c.code, false)
			r.says(c.says)
		})
	}
}

func TestFurtherLock_InterlockAndGuardKilled_WorkerKeepsAllFileLocks(t *testing.T) {
	t.Parallel()
	r := startPeriod(t, stubbornDaemon, "--lock=db")
	killBoth(t, r.process)
	r.wait()
	l := rival(t, "file://"+r.dir)
	for _, name := range []string{"n", "db"} {
		if _, err := l.TryAcquire(t.Context(), name); !errors.Is(err, lock.ErrHeld) {
			t.Errorf("%s: %v, want ErrHeld", name, err)
		}
	}
}

func TestFurtherLock_NestedRun_FindsItHeld(t *testing.T) {
	t.Parallel()
	script := `for name in db other; do "$0" run $name -- true; echo $LOCK_NAME $name $?; done`
	p := startWith(t, withEnv(), fileURL(t), append(daily(firstDay, script, "--lock=db"), program)...)
	p.expect("n db 75")
	p.expect("n other 0")
	p.mustEnd(0)
}
