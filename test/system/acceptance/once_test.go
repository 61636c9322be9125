//go:build unix

package acceptance

import (
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/interlock-go/lock/test/internal/catalog"
)

// firstPeriod lies in the past, because --scheduled refuses the future.
var firstPeriod = time.Date(2025, 1, 1, 0, 0, 0, 0, time.UTC)

func rfc3339(t time.Time) string { return t.UTC().Format(time.RFC3339Nano) }

// faultyJob suffers $FAULT if it is the first job of its round. $HOST is the PID of interlock.
const faultyJob = `echo "begin $0 $LOCK_PERIOD ${LOCK_PREVIOUS:-none} ${LOCK_TOKEN:-0}" >>"$JOURNAL"
set -C; true 2>/dev/null >"round-$ROUND" || FAULT=
case $FAULT in
fail) exit 1 ;;
crash) kill -KILL $HOST; exec sleep 300 ;;
esac
echo "done $0 $LOCK_PERIOD - 0" >>"$JOURNAL"
if [ "$FAULT" = crash-before-record ]; then kill -KILL $HOST; exec sleep 300; fi`

func TestOncePer_SkewKillsAndFailures(t *testing.T) {
	t.Parallel()
	for store, setup := range stores {
		t.Run(store, func(t *testing.T) {
			t.Parallel()
			d := deploy(t, setup, catalog.Options{Tuned: true})
			if store == "redlock" {
				d.URL = catalog.WithQuery(d.URL, "max_ttl=3s") // shortens the quarantine
			}
			d.AwaitQuarantine(t)
			w := newWorkspace(t, d.URL)
			if store == "postgres" || store == "mysql" {
				w.run("job", shortJob, "--once-per", "1m", "job").exits(exitUsage).prints(store + "+table://")
				w.ranOnce(0, 1)
				return
			}
			f := &fleet{
				workspace: w, ttl: max(open(t, d.URL).Guarantees().MinTTL, 2*time.Second), codes: map[string]int{},
				random: rand.New(rand.NewPCG(39, uint64(crc32.ChecksumIEEE([]byte(store))))),
			}
			f.work()
			f.judge()
		})
	}
}

const fleetPeriods = 100

// fleet is three hosts that run one job each minute. Their clocks are simulated with
// --scheduled, so a period takes only as long as its processes, however busy the machine is.
type fleet struct {
	*workspace

	ttl    time.Duration // in rounds that kill
	random *rand.Rand
	rounds int
	usual  time.Duration  // how long the last round without a fault took
	codes  map[string]int // each attempt's exit code
}

func (f *fleet) work() {
	faults := make([]string, fleetPeriods)
	copy(faults, slices.Concat(slices.Repeat([]string{"fail"}, 15), slices.Repeat([]string{"kill"}, 10),
		[]string{"crash", "crash", "crash-before-record", "crash-before-record"}))
	f.random.Shuffle(len(faults), func(i, j int) { faults[i], faults[j] = faults[j], faults[i] })
	var behind [3]time.Duration
	for period, fault := range faults {
		if period%10 == 0 { // The clocks jump. One is right, and the others are up to 1.5 periods behind it.
			behind = [3]time.Duration{0, f.upTo(20 * time.Second), f.upTo(90 * time.Second)}
			f.random.Shuffle(3, func(i, j int) { behind[i], behind[j] = behind[j], behind[i] })
		}
		r := round{fault: fault, period: firstPeriod.Add(time.Duration(period) * time.Minute), clocks: map[int]time.Time{}}
		r.victim, r.killAt = f.random.IntN(3), f.random.Float64()
		now := r.period.Add(f.upTo(time.Minute))
		for host := range behind {
			// In periods without a fault the slow hosts are often down, which saves processor time.
			if fault != "" || behind[host] == 0 || f.random.IntN(3) == 0 {
				r.clocks[host] = slices.MaxFunc([]time.Time{now.Add(-behind[host]), firstPeriod}, time.Time.Compare)
			}
		}
		for try, succeeded := 1, false; !succeeded; try, r.fault = try+1, "" {
			switch {
			case try > 5:
				f.t.Fatalf("no success for %v in 5 rounds", r.period)
			case kills(r.fault): // It mostly waits for a lock to expire.
				succeeded = f.play(r)
			default:
				rounds.do(func() { succeeded = f.play(r) })
			}
		}
	}
}

// round is one attempt by each host that is up.
type round struct {
	period time.Time
	clocks map[int]time.Time
	fault  string
	victim int     // of the fault "kill"
	killAt float64 // as a share of a round's usual time
}

// play reports whether a host has seen the period succeed.
func (f *fleet) play(r round) (succeeded bool) {
	f.rounds++
	began, hosts := time.Now(), map[int]*process{}
	for host, clock := range r.clocks {
		hosts[host] = f.attempt(host, clock, r.fault)
	}
	if r.fault == "kill" {
		time.Sleep(time.Duration(r.killAt * float64(f.usual)))
		hosts[r.victim].cmd.Process.Kill() // It may have ended.
	}
	for host, p := range hosts {
		if f.awaitAttempt(host, p, r.fault) == 0 && !r.clocks[host].Before(r.period) {
			succeeded = true
		}
	}
	if r.fault == "" {
		f.usual = time.Since(began)
	}
	return succeeded
}

func kills(fault string) bool { return fault != "" && fault != "fail" }

func (f *fleet) upTo(d time.Duration) time.Duration { return time.Duration(f.random.Int64N(int64(d))) }

func (f *fleet) attemptName(host int) string { return fmt.Sprint("round-", f.rounds, "/host-", host) }

func (f *fleet) attempt(host int, clock time.Time, fault string) *process {
	args := []string{"--once-per", "1m", "--scheduled", rfc3339(clock), "--wait", "2m", "job"}
	if kills(fault) {
		args = append(args, "--ttl", f.ttl.String())
	}
	run := runCommand(f.attemptName(host), faultyJob, args)
	cmd := exec.Command("/bin/sh", append([]string{"-c", `HOST=$$ exec "$@"`, "sh"}, run.Args...)...)
	cmd.Env = []string{"FAULT=" + fault, "ROUND=" + strconv.Itoa(f.rounds)}
	return f.start(cmd)
}

func (f *fleet) awaitAttempt(host int, p *process, fault string) int {
	allowed := []int{0, exitLost} // A busy machine can outlast the short TTL.
	if fault == "fail" {
		allowed = append(allowed, 1)
	} else if kills(fault) {
		allowed = append(allowed, killedBy(syscall.SIGKILL))
	}
	code := p.exits(allowed...).cmd.ProcessState.ExitCode()
	f.codes[f.attemptName(host)] = code
	return code
}

// judge reads the journal. Work may be repeated only after an attempt that was killed or lost
// its lock before the record.
func (f *fleet) judge() {
	t := f.t
	var (
		current, previous = rfc3339(firstPeriod), "none"
		finisher          string // the attempt that has last done the work of current
		lastToken         int64
		periods, repeats  = 1, 0
	)
	for line := range strings.Lines(readFile(t, string(f.journal))) {
		var event, attempt, period, after string
		var token int64
		_, err := fmt.Sscan(line, &event, &attempt, &period, &after, &token)
		must(t, err)
		if next := rfc3339(firstPeriod.Add(time.Duration(periods) * time.Minute)); period == next && finisher != "" {
			current, previous, finisher = next, current, ""
			periods++
		}
		switch {
		case period != current:
			t.Fatalf("in the period %s, whose work was done by %q: %s", current, finisher, line)
		case event == "done":
			finisher = attempt
			continue
		case finisher != "" && f.codes[finisher] == 0:
			t.Errorf("after the success of %s: %s", finisher, line)
		case after != previous:
			t.Errorf("want the previous success %s: %s", previous, line)
		case token != 0 && token <= lastToken:
			t.Errorf("after token %d: %s", lastToken, line)
		case finisher != "":
			repeats++
		}
		finisher, lastToken = "", token
	}
	ends := map[int]int{}
	for _, code := range f.codes {
		ends[code]++
	}
	t.Logf("%d periods, %d attempts: %d failed, %d were killed, %d lost the lock; %d crashes before the record repeated the work",
		periods, len(f.codes), ends[1], ends[-1], ends[exitLost], repeats)
	if periods != fleetPeriods || finisher == "" || repeats == 0 || ends[1] == 0 || ends[exitLost] > fleetPeriods/10 {
		t.Errorf("want %d periods that succeeded, with failures and crashes before the record, and few losses", fleetPeriods)
	}
	f.interlock("status", "job").exits(0, 1).prints("last success: the period of " + current)
}

// cronRecipe changes only the URL and the folder in the crontab line of the docs. Three hosts
// start it at once, and a fourth when they have ended.
func cronRecipe(t *testing.T, d *deployment) {
	w := newWorkspace(t, "")
	printed := catalog.Printed(t, "../../../docs/jobs.md", `(?m)^30 2 \* \* \* +LOCK_URL='[^']*'( .*)`)[0][1]
	line := "LOCK_URL='" + d.URL + "'" + strings.ReplaceAll(printed, "/usr/local/bin", w.dir)
	must(t, os.Symlink(command, w.path("interlock")))
	writeScript(t, w.path("nightly"), `echo "$LOCK_PERIOD" >>"$JOURNAL"`)
	bursts.do(func() {
		if d.Name == "postgres" || d.Name == "mysql" {
			w.shell(line).exits(exitUsage).prints("+table://")
			return
		}
		succeed(replicate(3, "host", func(string) *process { return w.shell(line) }))
		w.shell(line).exits(0)
		// The test may run into the next period.
		if periods := strings.Fields(readFile(t, string(w.journal))); len(periods) != 1 && (len(periods) != 2 || periods[0] == periods[1]) {
			t.Errorf("the job ran for the periods %q, want one run", periods)
		}
	})
}

// A CronJob's run may end just before the next period, or in it. That period must still run.
func TestOncePer_KubernetesRecipeWithLongJob(t *testing.T) {
	t.Parallel()
	printed := catalog.Printed(t, "../../../docs/jobs.md", `command: \["interlock", "run", "(.*)", "--", `)[0][1]
	w := newWorkspace(t, "file://"+t.TempDir())
	pod := func(day int, script string) *process {
		at := firstPeriod.AddDate(0, 0, day).Add(3 * time.Hour)
		return w.runAtTerminal(fmt.Sprint("day-", day), script, append([]string{"--scheduled", rfc3339(at)}, strings.Split(printed, `", "`)...)...)
	}
	long := pod(0, gatedJob)
	w.awaitJobs("begin", 1, long)
	duplicate, next := pod(0, shortJob).prints("waiting for"), pod(1, shortJob).prints("waiting for")
	w.openGate()
	succeed([]*process{long, duplicate, next})
	pod(2, "exit 3").exits(3)
	pod(2, shortJob).exits(0)
	pod(2, shortJob).exits(0)
	w.ranOnce(3, 1)
}

func TestOncePer_DaylightSaving(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ schedule, starts, want string }{ // when cron starts the job, and its periods in UTC
		"spring": {"30 2 * * *", "03-29T02:30+01 03-30T01:59+01 03-30T03:00+02 03-30T03:30+02 03-31T02:30+02", "03-29T01:30 03-30T01:00 03-31T00:30"},
		"autumn": {"30 2 * * *", "10-25T02:30+02 10-26T02:30+02 10-26T02:30+01 10-27T02:30+01", "10-25T00:30 10-26T00:30 10-27T01:30"},
		"hourly": {"30 * * * *", "10-26T02:30+02 10-26T02:30+01 10-26T03:29+01 10-26T03:30+01", "10-26T00:30 10-26T01:30 10-26T02:30"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorkspace(t, "file://"+t.TempDir())
			env := w.env
			for i, start := range strings.Fields(c.starts) {
				w.env = slices.Concat(env, []string{"TZ=" + []string{"Europe/Berlin", "America/New_York"}[i%2]}) // The host's zone has no effect.
				w.run("job", `echo "$LOCK_PERIOD" >>"$JOURNAL"`, "--once-per", "CRON_TZ=Europe/Berlin "+c.schedule, "--scheduled", "2025-"+start, "job").exits(0)
			}
			if got, want := readFile(t, string(w.journal)), "2025-"+strings.ReplaceAll(c.want, " ", ":00Z\n2025-")+":00Z\n"; got != want {
				t.Errorf("the job ran for\n%swant\n%s", got, want)
			}
			w.run("job", shortJob, "--once-per", "30 2 * * *", "job").exits(exitUsage).prints("CRON_TZ=")
		})
	}
}

// checkForget also shows that the rights on the store's page suffice for a record's whole life.
func checkForget(w *workspace, v variant) {
	bursts.do(func() {
		if !v.storesNames() {
			w.interlock("forget", "daily").exits(exitUsage).prints("+table://")
			return
		}
		w.run("job", shortJob, "--once-per", "1d", "--scheduled", "2025-01-01", "--wait", "1m", "daily").exits(0)
		w.interlock("status", "--once-per", "1d", "--overdue", "1h", "daily").exits(2).prints("no success for the period of 2025-01-02T")
		w.interlock("forget", "daily").exits(0).prints("2025-01-01T")
		w.interlock("forget", "daily").exits(1)
	})
}
