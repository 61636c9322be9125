//go:build unix

package acceptance

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

const (
	exitJobFailed   = 3 // of crontabJob
	exitUnavailable = 69
	exitMissed      = 80
)

// cronEvent is a line of a crontab's journal. The judge uses the order of the lines, and no clock.
//
//	start JOB ATTEMPT PERIOD 0         before the process starts, which may see a later period
//	begin JOB ATTEMPT PERIOD PREVIOUS  by the job
//	work, outage or done               by the job or its worker
//	early                              the process was running before its period
//	exit JOB ATTEMPT CODE BYTES        after the process has ended, with the length of its output
type cronEvent struct {
	kind, job     string
	attempt       int
	first, second int
}

// parseCronJournal turns times into the numbers of their periods.
func parseCronJournal(t *testing.T, text string, origin time.Time, period time.Duration) (all []cronEvent) {
	number := func(field string) int {
		if at, err := time.Parse(time.RFC3339Nano, field); err == nil && at.Sub(origin)%period == 0 {
			return int(at.Sub(origin) / period)
		}
		n, err := strconv.Atoi(field)
		must(t, err)
		return n
	}
	for line := range strings.Lines(text) {
		f := append(strings.Fields(line), "0", "0")
		all = append(all, cronEvent{f[0], f[1], number(f[2]), number(f[3]), number(f[4])})
	}
	return all
}

type cronAttempt struct {
	job          string
	due, ran     int // periods; ran is 0 if the job did not begin
	recorded     int // the latest period that was known to be recorded at the start
	code         int
	worked, done bool
}

func (a *cronAttempt) reportedNoRecord() bool { return a.code == exitUnavailable || a.code == exitLost }

// periodCounts has each period of a job in one count.
type periodCounts struct {
	once      int // its work was done once
	repeated  int // and again, after an attempt reported that it could not record it under the lock
	reported  int // its work was not done, and an attempt failed
	overtaken int // each attempt came so late that it ran a later period, or found one done
}

type cronVerdict struct {
	periods map[string]periodCounts // by job
	codes   map[int]int             // how many attempts had each exit code

	early, workers, outages int             // that took effect
	recovered               map[string]bool // the jobs that have succeeded since the last outage
}

// cronFault is the first event that breaks a rule.
type cronFault struct {
	attempt       int
	text, history string
}

type cronJudge struct {
	cronVerdict

	attempts       map[int]*cronAttempt
	holder         int            // the attempt that began last
	done, recorded map[string]int // the latest periods, by job
}

func judgeCrontab(events []cronEvent) (*cronVerdict, *cronFault) {
	j := &cronJudge{
		cronVerdict: cronVerdict{periods: map[string]periodCounts{}, codes: map[int]int{}, recovered: map[string]bool{}},
		attempts:    map[int]*cronAttempt{}, done: map[string]int{}, recorded: map[string]int{},
	}
	for _, e := range events { // An exit code may excuse what happened before it.
		if e.kind == "exit" {
			j.attempts[e.attempt] = &cronAttempt{job: e.job, code: e.first}
		}
	}
	for i, e := range events {
		if text := j.check(e); text != "" {
			var history strings.Builder
			for _, e := range events[max(i-40, 0) : i+1] {
				fmt.Fprintln(&history, e)
			}
			return nil, &cronFault{e.attempt, text, history.String()}
		}
	}
	j.countPeriods()
	return &j.cronVerdict, nil
}

// check returns the rule that e breaks, or "".
func (j *cronJudge) check(e cronEvent) string {
	a := j.attempts[e.attempt]
	switch e.kind {
	case "start":
		a.due, a.recorded = e.first, j.recorded[a.job]
		return ""
	case "early":
		if a.code == 0 {
			j.early++
		}
		return ""
	case "begin":
		a.ran, j.holder = e.first, e.attempt
		return j.checkBegin(a, e.second)
	case "exit":
		return j.checkExit(a, e.second > 0)
	case "work":
		a.worked = true
	case "outage":
		clear(j.recovered)
		if a.reportedNoRecord() {
			j.outages++
		}
	case "done":
		a.done, j.done[a.job] = true, max(j.done[a.job], a.ran)
		if a.code == 0 {
			j.recovered[a.job] = true
		}
	}
	if e.attempt != j.holder {
		return fmt.Sprintf("overlap: %s still works after %s began in attempt %d", a.job, j.attempts[j.holder].job, j.holder)
	}
	return ""
}

func (j *cronJudge) checkBegin(a *cronAttempt, previous int) string {
	previousIsDone := previous == 0
	for id, other := range j.attempts {
		if other.job != a.job || !other.done {
			continue
		}
		if other.ran >= a.ran && !other.reportedNoRecord() {
			return fmt.Sprintf("repeated in silence: period %d begins after attempt %d has done period %d", a.ran, id, other.ran)
		}
		previousIsDone = previousIsDone || other.ran == previous
	}
	switch {
	case a.ran < a.due || a.ran <= previous:
		return fmt.Sprintf("wrong period: %d begins with the record %d, and %d was due", a.ran, previous, a.due)
	case previous < a.recorded:
		return fmt.Sprintf("not recorded: the record is %d after exit 0 for period %d", previous, a.recorded)
	case !previousIsDone:
		return fmt.Sprintf("wrong record: period %d was never done", previous)
	}
	return ""
}

func (j *cronJudge) checkExit(a *cronAttempt, printed bool) string {
	j.codes[a.code]++
	switch began := a.ran != 0; {
	case a.code == 0:
		if began && !a.done || j.done[a.job] < a.due {
			return fmt.Sprintf("skipped in silence: exit 0 for period %d, and the last one done is %d", a.due, j.done[a.job])
		}
		j.recorded[a.job] = max(j.recorded[a.job], a.due, a.ran)
	case a.code == exitJobFailed && a.worked:
		j.workers++
	case a.code == exitHeld && !began: // -q hides the message if another host has the job's own lock.
	case a.code == exitMissed && !began, a.reportedNoRecord():
		if !printed {
			return fmt.Sprintf("no message with exit %d", a.code)
		}
	default:
		return fmt.Sprintf("unexpected exit %d", a.code)
	}
	return ""
}

func (j *cronJudge) countPeriods() {
	type period struct {
		job    string
		number int
	}
	due, failed, done := map[period]bool{}, map[period]bool{}, map[period]int{}
	for _, a := range j.attempts {
		due[period{a.job, a.due}] = true
		p := period{a.job, cmp.Or(a.ran, a.due)}
		failed[p] = failed[p] || a.code != 0
		if a.done {
			done[p]++
		}
	}
	for p := range due {
		counts := j.periods[p.job]
		switch {
		case done[p] == 1:
			counts.once++
		case done[p] > 1:
			counts.repeated++
		case failed[p]:
			counts.reported++
		default:
			counts.overtaken++
		}
		j.periods[p.job] = counts
	}
}

// lacks names a fault that did not take effect, or progress that was not made. It is "" if there is none.
func (v *cronVerdict) lacks(plan crontabPlan) string {
	switch enough := 1 + plan.periods/25; {
	case v.early < enough:
		return "early starts"
	case v.workers < enough:
		return "workers left behind"
	case v.outages < len(plan.outages):
		return "a job that reports the outage"
	}
	for job, length := range crontabJobs {
		if v.periods[job].once < plan.periods/length*2/5 || !v.recovered[job] {
			return "successes of " + job
		}
	}
	return ""
}

func (v *cronVerdict) String() string {
	var text strings.Builder
	for _, job := range slices.Sorted(maps.Keys(v.periods)) {
		fmt.Fprintf(&text, "periods of %s: %+v; ", job, v.periods[job])
	}
	fmt.Fprintf(&text, "%d early starts, %d workers left behind, %d outages; exit codes: %v", v.early, v.workers, v.outages, v.codes)
	return text.String()
}

func TestCronJudge_FindsFaultsAndCountsPeriods(t *testing.T) {
	const begun, success = "start a 0 1,begin a 0 1,", "start a 0 1,begin a 0 1,done a 0,exit a 0 0,"
	for _, c := range []struct{ want, journal string }{
		{"overlap", begun + "start b 1 1,begin b 1 1,done a 0,done b 1,exit a 0 0,exit b 1 0"},
		{"overlap", begun + "work a 0,exit a 0 3,start a 1 1,begin a 1 1,work a 0,done a 1,exit a 1 0"},
		{"repeated in silence", success + "start a 1 1,begin a 1 1,done a 1,exit a 1 0"},
		{"skipped in silence", success + "start b 1 1,exit b 1 0"},
		{"skipped in silence", success + "start a 1 2,exit a 1 0,start a 2 3,begin a 2 3 1,done a 2,exit a 2 0"},
		{"not recorded", success + "start a 1 2,begin a 1 2,done a 1,exit a 1 0"},
		{"wrong record", begun + "work a 0,exit a 0 3,start a 1 2,begin a 1 2 1,done a 1,exit a 1 0"},
		{"wrong period", "start a 0 2,begin a 0 1,done a 0,exit a 0 0"},
		{"no message", "start a 0 1,exit a 0 80"},
		{"unexpected exit", "start a 0 1,exit a 0 64 9"},
		{"once:1 repeated:0 reported:1 overtaken:0", success + "start a 1 2,exit a 1 69 9"},
		{"once:0 repeated:1 reported:0 overtaken:0", begun + "done a 0,start a 1 1,begin a 1 1,done a 1,exit a 1 0,exit a 0 79 9"},
		{"once:1 repeated:0 reported:0 overtaken:1", "start a 0 1,start a 1 2,begin a 0 2,done a 0,exit a 0 0,exit a 1 0"},
		{"lacks early starts", success},
		{"lacks workers", success + "early a 0"},
		{"lacks a job that reports the outage", begun + "outage a 0,done a 0,early a 0,exit a 0 0,start b 1 1,begin b 1 1,work b 1,exit b 1 3"},
	} {
		var got string
		if v, fault := judgeCrontab(parseCronJournal(t, strings.ReplaceAll(c.journal, ",", "\n"), time.Time{}, time.Second)); fault != nil {
			got = fault.text
		} else {
			got = v.String() + "; lacks " + v.lacks(crontabPlan{outages: make([]outage, 1)})
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%s: got %q, want %q", c.journal, got, c.want)
		}
	}
}
