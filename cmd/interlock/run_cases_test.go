//go:build unix

package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"text/tabwriter"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/base/backoff"
	"github.com/interlock-go/lock/internal/feature/period"
	"github.com/interlock-go/lock/internal/stores/memstore"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
	"github.com/interlock-go/lock/once"
)

// Package once and the command run each case in virtual time. -v prints the table.
func TestJobCases_LibraryAndCommand(t *testing.T) {
	table := tabwriter.NewWriter(t.Output(), 0, 0, 2, ' ', 0)
	if testing.Verbose() {
		defer table.Flush()
	}
	fmt.Fprintln(table, "CASE\tRESULT\tRAN\tRECORD\tWARNINGS\tGIVEN")
	for _, c := range jobCases {
		t.Run(c.name, func(t *testing.T) {
			ofCommand := cmp.Or(c.command, c.want)
			library := playCase(t, c, "library", (*casePlay).callLibrary)
			library.check(t, c.want)
			ofCron := c.want
			if c.scheduled != "" && ofCommand.ran != "" { // once.Cron takes it as --scheduled does
				ofCron = ofCommand
			}
			playCase(t, c, "library with Cron", (*casePlay).callCron).check(t, ofCron)
			command := playCase(t, c, "command with --json", (*casePlay).callJSON)
			command.check(t, ofCommand)
			playCase(t, c, "command", (*casePlay).callQuiet).checkQuiet(t, ofCommand)
			playCase(t, c, "library without a schedule", (*casePlay).callWithoutSchedule)

			row := func(name string, o caseOutcome, given string) {
				fmt.Fprintf(table, "%s\t%s\t%s\t%s\t%s\t%s\n", name, o.result, cmp.Or(o.ran, "-"), cmp.Or(o.record, "-"), cmp.Or(o.warnings, "-"), given)
			}
			row(c.name, library.got, library.c.given())
			if command.got != library.got {
				row("  but the command:", command.got, "")
			}
		})
	}
}

func TestJobCases_CommandAsProcess(t *testing.T) {
	t.Parallel()
	for _, c := range jobCases {
		if !c.process {
			continue
		}
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			c.begins, c.within = "", 0
			url := "file://" + t.TempDir()
			p := newCasePlay(t, c, "command as a process", url, rival(t, url))
			if c.want.result == "lost" {
				p.url += "&ttl=1s" // A file lock does not expire, but its holder notices a break sooner.
			}
			p.lose = func(name string) {
				all, err := lock.Inspect(t.Context(), p.other, name)
				expect.OK(t, err)
				expect.OK(t, lock.Break(expect.Context(t), p.other, all[0]))
			}
			p.callProcess(c.meanwhile)
			p.checkSilence()
			p.checkQuiet(t, cmp.Or(c.command, c.want))
		})
	}
}

// Any two conditions keep the rules that every case keeps, and end alike in the library and the command.
func TestJobCases_PairsOfConditions(t *testing.T) {
	for i, a := range caseConditions {
		for _, b := range caseConditions[:i] {
			if a.record != "" && b.record != "" || a.start != "" && b.start != "" {
				continue
			}
			for _, flags := range []string{"--lock=db", "--lock=db --wait=50s"} {
				c := jobCase{
					flags: flags + " " + a.flags + " " + b.flags, params: a.params + b.params, scheduled: a.scheduled + b.scheduled,
					start: a.start + b.start, record: a.record + b.record, job: a.job + b.job, meanwhile: slices.Concat(a.meanwhile, b.meanwhile),
				}
				t.Run(b.name+","+a.name+","+flags, func(t *testing.T) {
					library := playCase(t, c, "library", (*casePlay).callLibrary)
					playCase(t, c, "command", (*casePlay).callQuiet).check(t, library.got.inPlainText())
				})
			}
		}
	}
}

// casePlay is one run of a case.
type casePlay struct {
	caseWorld

	c      jobCase
	caller string
	period period.Period
	due    time.Time // the period that the start asks for

	got          caseOutcome
	said         string // the error, or all of standard error
	began, ended time.Time
}

func newCasePlay(t *testing.T, c jobCase, caller, url string, other lock.Locker) *casePlay {
	c.per, c.start = cmp.Or(c.per, "1h"), cmp.Or(c.start, "10:00")
	url = strings.TrimSuffix(url+"?owner=tested&"+c.params, "&")
	p := &casePlay{caseWorld: caseWorld{t: t, url: url, other: other}, c: c, caller: caller}
	expect.OK(t, p.period.Set(c.per))
	p.due = p.period.Latest(caseTime(cmp.Or(c.scheduled, c.start)))
	p.raise(c.record)
	return p
}

// playCase runs a case in virtual time, and checks the rules that hold for every case.
func playCase(t *testing.T, c jobCase, caller string, call func(*casePlay, context.Context)) (p *casePlay) {
	t.Setenv("LOCK_SECOND_URL", "")
	virtualtime.Test(t, func(t *testing.T) {
		start := caseTime(cmp.Or(c.start, "10:00"))
		time.Sleep(time.Until(start) - 5*time.Second)
		store := &caseStore{Store: memstore.New(), faults: map[caseFault]int{}}
		other, err := lock.New(store.Store)
		expect.OK(t, err)
		defer other.Close()
		ctx, stop := context.WithTimeout(t.Context(), 20*time.Minute)
		defer stop()
		openCaseStore = store
		p = newCasePlay(t, c, caller, "case://store", other)
		p.store, p.stop, p.lose = store, stop, func(name string) { store.Break(name) }

		var events sync.WaitGroup
		defer events.Wait()
		playing, end := context.WithCancel(t.Context())
		defer end()
		until := func(seconds float64) bool {
			return backoff.Sleep(playing, time.Until(start)+time.Duration(seconds*float64(time.Second)))
		}
		for _, e := range c.meanwhile {
			events.Go(func() {
				if until(e.from) {
					e.happen(&p.caseWorld, func() { until(e.to) })
				}
			})
		}
		until(0)
		call(p, ctx)
		p.checkSilence()
	})
	return p
}

// jobBegins checks that the job may run now, and what it is told.
func (p *casePlay) jobBegins(name string, r once.Run) {
	last, rerun, deadline := p.record(), p.c.flag("--rerun") != nil, p.c.duration("--start-within")
	switch token, _ := p.token("job"); {
	case p.got.ran != "":
		p.t.Errorf("%s: the job ran twice", p.caller)
	case !rerun && !last.Before(r.Scheduled):
		p.t.Errorf("%s: %v ran, although %v is recorded", p.caller, r.Scheduled, last)
	case !rerun && deadline > 0 && time.Since(r.Scheduled) > deadline:
		p.t.Errorf("%s: the job began %v late", p.caller, time.Since(r.Scheduled))
	case name != "job" || r.Token != token || !r.Previous.Equal(last):
		p.t.Errorf("%s: the job got %q and %+v, want its own lock, the token %v and the record %v", p.caller, name, r, token, last)
	}
	for _, name := range append(p.c.flag("--lock"), "job") {
		if _, ok := p.token(name); !ok {
			p.t.Errorf("%s: the job began without the lock %q", p.caller, name)
		}
	}
	p.got.ran, p.began = caseText(r.Scheduled), time.Now()
}

// returned notes the record, and checks that no lock is left.
func (p *casePlay) returned() {
	p.got.record, p.ended = caseText(p.record()), time.Now()
	if p.store != nil {
		synctest.Wait() // for releases in the background
	}
	for _, name := range append(p.c.flag("--lock"), "job") {
		if _, ok := p.token(name); ok && !p.c.hasFault() {
			p.t.Errorf("%s: the lock %q is still held", p.caller, name)
		}
	}
}

// checkSilence checks that success without a warning means that the period, or a later one of the
// same schedule, is recorded.
func (p *casePlay) checkSilence() {
	last := caseTime(p.got.record)
	if p.got.result == "ok" && p.got.warnings == "" && (last.Before(p.due) || last.Before(caseTime(p.got.ran)) || !p.period.Latest(last).Equal(last)) {
		p.t.Errorf("%s: silent success of %s, but the record is %q", p.caller, caseText(p.due), p.got.record)
	}
}

func (p *casePlay) check(t *testing.T, want caseOutcome) {
	t.Helper()
	if p.got != want {
		t.Errorf("%s: got %q, want %q\n%s", p.caller, p.got, want, p.said)
	}
	if began := caseText(p.began.Truncate(time.Second)); p.c.begins != "" && began != p.c.begins {
		t.Errorf("%s: the job began at %q, want %s", p.caller, began, p.c.begins)
	}
	if took := p.ended.Sub(caseTime(p.c.start)); p.c.within > 0 && took > p.c.within {
		t.Errorf("%s: returned after %v, want at most %v", p.caller, took, p.c.within)
	}
	if !strings.Contains(strings.ReplaceAll(p.said, `\"`, `"`), p.c.says) {
		t.Errorf("%s: %q does not say %s", p.caller, p.said, p.c.says)
	}
}

// checkQuiet also checks that -q hides no trouble, and prints nothing else: cron mails each line.
func (p *casePlay) checkQuiet(t *testing.T, want caseOutcome) {
	t.Helper()
	p.check(t, want.inPlainText())
	trouble := want.warnings != "" || p.c.says != "" || !slices.Contains([]string{"ok", "held", "failed", "stopped"}, want.result)
	if trouble && p.said == "" || !trouble && !p.c.hasFault() && p.said != "" {
		t.Errorf("%s: -q prints %q for %q", p.caller, p.said, want)
	}
}

// flag returns the values of a flag, or nil if it is absent.
func (c jobCase) flag(name string) (values []string) {
	for flag := range strings.FieldsSeq(c.flags) {
		if key, value, _ := strings.Cut(flag, "="); key == name {
			values = append(values, value)
		}
	}
	return values
}

// duration returns the value of a flag, or 0 if it is absent or "forever".
func (c jobCase) duration(name string) time.Duration {
	d, _ := time.ParseDuration(cmp.Or(c.flag(name)...))
	return d
}

func (c jobCase) hasFault() bool {
	return slices.ContainsFunc(c.meanwhile, func(e caseEvent) bool { return e.fault })
}

// given describes the conditions of a case.
func (c jobCase) given() string {
	var parts []string
	for _, part := range [][2]string{
		{"per ", c.per}, {"start ", c.start}, {"for ", c.scheduled}, {"record ", c.record}, {"", c.flags}, {"", c.params}, {"job ", string(c.job)},
	} {
		if part[1] != "" {
			parts = append(parts, part[0]+part[1])
		}
	}
	for _, e := range c.meanwhile {
		parts = append(parts, e.String())
	}
	return strings.Join(parts, ", ")
}
