//go:build unix

package acceptance

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock/once"
	"github.com/interlock-go/lock/test/internal/catalog"
)

// These two tests run alone, and on the real clock: --scheduled would turn off the rule for early
// starts. A busy machine lowers the share of periods that run, but breaks no rule of the judge.

func TestOncePer_TwoSchedulesOnOneLock(t *testing.T) {
	runCrontab(t, "redis", crontabPlan{periods: 10, period: 1500 * time.Millisecond, ttl: 3 * time.Second, outages: []outage{{after: 3, jobEnds: true}}})
}

// A store takes a sixth of a processor. So three have 100 periods, while the others take turns to
// meet each fault once. INTERLOCK_LONG=1 gives them 100 periods too.
func TestOncePer_TwoSchedulesOnOneLock_Long(t *testing.T) {
	turns := make(semaphore, processors)
	for i, store := range slices.Sorted(maps.Keys(stores)) {
		if store == "postgres" || store == "mysql" { // They keep no records.
			continue
		}
		t.Run(store, func(t *testing.T) {
			t.Parallel()
			// With equal periods, the processes of all stores would start at the same moment.
			period := 2*time.Second + time.Duration(i)*13*time.Millisecond
			plan := crontabPlan{periods: 100, period: period, ttl: 6 * time.Second, outages: []outage{{after: 20 + 2*i, jobEnds: true}, {after: 60 + 2*i}}}
			if store == "redis" || store == "etcd" || store == "postgres+table" {
				runCrontab(t, store, plan)
				return
			}
			if os.Getenv("INTERLOCK_LONG") == "" {
				plan.periods, plan.outages = len(crontabFaults), []outage{{after: 3, jobEnds: true}}
			}
			turns.do(func() { runCrontab(t, store, plan) })
		})
	}
}

// commonLock sorts between the jobs' names, so one job takes it first, and the other last.
const commonLock = "db"

// maxRunning limits the attempts that run at a time. An outage delays fewer.
const maxRunning = 24

// crontabJobs has the length of each job's period, in short periods.
var crontabJobs = map[string]int{"archive": 1, "vacuum": 2}

// hostFlags make one host wait, one try first and then wait, and one try once.
var hostFlags = [][]string{{"--wait", "12s"}, {"--wait", "3s"}, nil}

// crontabFaults has the fault of each period in turn. Its length is odd, so both jobs meet all.
var crontabFaults = []string{"", "early", "fail", "", "early-everywhere", "", "", "early", "fail-ignore-term", "", "early", "", "fail-everywhere"}

// crontabJob has "JOB ATTEMPT" in $0. Its worker writes to the journal until it is ended.
const crontabJob = `note() { echo "$1 $0 ${2:-0} ${3:-0}" >>"$JOURNAL"; }
worker() {
	(while [ -e "$JOURNAL" ]; do note work; : >"worker $0"; sleep 0.1; done) 2>/dev/null &
	while [ ! -e "worker $0" ] && [ -e "$JOURNAL" ]; do sleep 0.02; done
}
note begin "$LOCK_PERIOD" "$LOCK_PREVIOUS"
if [ -d outage-due ] && rmdir outage-due; then
	note outage
	while [ -e keep-working ]; do note work; sleep 0.1; done
	FAULT=
fi
case $FAULT in fail*)
	if mkdir "failed $LOCK_NAME $LOCK_PERIOD" 2>/dev/null || [ $FAULT = fail-everywhere ]; then
		if [ $FAULT = fail-ignore-term ]; then trap '' TERM; fi
		worker
		exit 3
	fi
esac
sleep 0.05
note done`

type crontabPlan struct {
	periods     int
	period, ttl time.Duration
	outages     []outage // that are not over yet
}

// outage pauses all servers for longer than the TTL, while a job runs.
type outage struct {
	after   int  // so many periods
	jobEnds bool // during the outage; otherwise it works until it is terminated

	due   bool      // the next job waits for it
	until time.Time // zero until it has begun
}

// crontab is the cron daemons of three hosts. Periods have numbers, which count from origin.
// That lies before the first start, since the number 0 stands for no period.
type crontab struct {
	*workspace
	crontabPlan

	servers  []catalog.Server
	origin   time.Time
	played   int // periods
	attempts []*cronStart
	running  int            // of them, at the last poll
	recorded map[string]int // by job: the latest period for which an attempt has exited 0
}

// cronStart is one process of the command.
type cronStart struct {
	*process

	job          string
	due          int
	json, exited bool
}

func runCrontab(t *testing.T, store string, plan crontabPlan) {
	d := deploy(t, stores[store], catalog.Options{Tuned: true})
	if store == "redlock" {
		d.URL = catalog.WithQuery(d.URL, "max_ttl="+plan.ttl.String()) // shortens the quarantine
	}
	d.AwaitQuarantine(t)
	if len(d.Servers) == 0 {
		plan.outages = nil
	}
	c := &crontab{
		workspace: newWorkspace(t, d.URL), crontabPlan: plan, servers: d.Servers,
		origin: time.Now().Truncate(2 * plan.period).Add(-2 * plan.period), recorded: map[string]int{},
	}
	v := c.play(plan.periods)
	// A busy machine may have delayed every early start, for example.
	for extra := 0; extra < 4 && v.lacks(plan) != ""; extra++ {
		t.Logf("playing more periods, for lack of %s: %v", v.lacks(plan), v)
		v = c.play(len(crontabFaults))
	}
	t.Log(v)
	if what := v.lacks(plan); what != "" {
		t.Errorf("%d periods lack %s", c.played, what)
	}
	l := open(t, d.URL)
	for job, period := range c.recorded {
		if last, err := once.Last(bounded(t), l, job); err != nil || last.Before(c.timeOf(period)) {
			t.Errorf("the record of %s is %v, %v; want at least %v", job, last, err, c.timeOf(period))
		}
	}
}

func (c *crontab) timeOf(period int) time.Time { return c.origin.Add(time.Duration(period) * c.period) }

// play starts the jobs of n more periods, waits for them, and judges the whole journal.
func (c *crontab) play(n int) *cronVerdict {
	for range n {
		// On an overloaded machine cron leaves periods out, which do not count.
		await(c.t, "the end of some attempts", func() bool { c.poll(); return c.running < maxRunning })
		c.startPeriod(int(time.Since(c.origin)/c.period)+1, crontabFaults[c.played%len(crontabFaults)])
		c.played++
	}
	await(c.t, "the end of all attempts", c.poll)
	v, fault := judgeCrontab(parseCronJournal(c.t, readFile(c.t, string(c.journal)), c.origin, c.period))
	if fault != nil {
		c.t.Fatalf("%s\nattempt %d is %v\nthe journal until then:\n%s", fault.text, fault.attempt, c.attempts[fault.attempt], fault.history)
	}
	return v
}

func (c *crontab) startPeriod(period int, fault string) {
	var onTime []string
	for _, job := range []string{"vacuum", "archive"} { // The longer period allows the earlier start.
		length := crontabJobs[job]
		if period%length != 0 {
			continue
		}
		c.pollUntil(c.timeOf(period).Add(-time.Duration(length) * c.period / 11)) // The command waits for up to a tenth.
		// While the period before is not done, an early start is a late one of that period.
		if strings.HasPrefix(fault, "early") && c.recorded[job] >= period-length {
			c.startJob(job, period, fault)
		} else {
			onTime = append(onTime, job)
		}
	}
	c.pollUntil(c.timeOf(period))
	for _, job := range onTime {
		c.startJob(job, period, fault)
	}
}

func (c *crontab) startJob(job string, period int, fault string) {
	every := (time.Duration(crontabJobs[job]) * c.period).String()
	for i := range hostFlags {
		host := (period + i) % len(hostFlags)
		if fault == "early" && host != 0 { // as under a central scheduler: no other host saves the period
			continue
		}
		// The time of the first JSON event shows whether the start was really early.
		s := &cronStart{job: job, due: period, json: strings.HasPrefix(fault, "early") && host == 0}
		args := slices.Concat([]string{"-q", "--once-per", every, "--lock", commonLock, "--ttl", c.ttl.String()}, hostFlags[host])
		if s.json {
			args = append(args, "--json")
		}
		if job == "vacuum" {
			args = append(args, "--start-within", every)
		}
		cmd := runCommand(job+" "+strconv.Itoa(len(c.attempts)), crontabJob, append(args, job))
		cmd.Env = []string{"FAULT=" + fault}
		c.note("start", job, len(c.attempts), period, 0)
		s.process = c.start(cmd)
		c.attempts = append(c.attempts, s)
	}
}

func (c *crontab) note(fields ...any) {
	f, err := os.OpenFile(string(c.journal), os.O_WRONLY|os.O_APPEND, 0)
	must(c.t, err)
	defer f.Close()
	_, err = fmt.Fprintln(f, fields...)
	must(c.t, err)
}

func (c *crontab) pollUntil(t time.Time) {
	for c.poll(); time.Now().Before(t); c.poll() {
		time.Sleep(min(time.Until(t), 50*time.Millisecond))
	}
}

// poll notes exits and advances the outage. It reports whether neither is to be waited for.
func (c *crontab) poll() (idle bool) {
	c.running = 0
	for id, s := range c.attempts {
		switch {
		case s.exited:
		case s.ended():
			c.noteExit(id, s)
		default:
			c.running++
		}
	}
	return !c.advanceOutage() && c.running == 0
}

func (c *crontab) noteExit(id int, s *cronStart) {
	s.exited = true
	code, output := s.cmd.ProcessState.ExitCode(), s.output()
	if code == 0 {
		c.recorded[s.job] = max(c.recorded[s.job], s.due)
	}
	if s.json {
		var first struct{ Time time.Time }
		if err := json.NewDecoder(strings.NewReader(output)).Decode(&first); err != nil || first.Time.IsZero() {
			c.t.Fatalf("want a JSON event with its time: %v: %v", err, s)
		}
		if first.Time.Before(c.timeOf(s.due)) {
			c.note("early", s.job, id, 0, 0)
		}
	}
	c.note("exit", s.job, id, code, len(output))
}

// advanceOutage reports whether the servers are paused.
func (c *crontab) advanceOutage() (paused bool) {
	if len(c.outages) == 0 || c.played <= c.outages[0].after {
		return false
	}
	switch o := &c.outages[0]; {
	case !o.due:
		o.due = true
		writeFile(c.t, c.path("keep-working"), "", 0o600)
		must(c.t, os.Mkdir(c.path("outage-due"), 0o700))
		return false
	case o.until.IsZero():
		if _, err := os.Stat(c.path("outage-due")); err == nil {
			return false
		}
		for _, s := range c.servers {
			must(c.t, s.Pause())
		}
		o.until = time.Now().Add(c.ttl + c.ttl/6)
		if o.jobEnds {
			must(c.t, os.Remove(c.path("keep-working")))
		}
	case time.Now().After(o.until):
		for _, s := range c.servers {
			must(c.t, s.Resume())
		}
		c.outages = c.outages[1:]
		return false
	}
	return true
}
