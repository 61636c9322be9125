//go:build unix

package main

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/cmd/interlock/internal/exitcode"
	"github.com/interlock-go/lock/cmd/interlock/internal/supervise"
	"github.com/interlock-go/lock/internal/base/backoff"
	"github.com/interlock-go/lock/internal/feature/period"
	"github.com/interlock-go/lock/internal/harness/child"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/once"
)

var errCaseJob = errors.New("the job failed")

// caseResults names the library's errors and the command's exit codes. The first that matches counts.
var caseResults = []struct {
	name string
	err  error
	code int
	says string // tells two results with one code apart
}{
	{"ok", nil, 0, ""},
	{"unrecorded", once.ErrNotRecorded, 69, "may run again"},
	{"lost", lock.ErrLost, 79, ""},
	{"failed", errCaseJob, 3, ""},
	{"stopped", context.Canceled, 143, ""},
	{"held", lock.ErrHeld, 75, ""},
	{"missed", once.ErrMissed, 80, ""},
	{"unavailable", lock.ErrUnavailable, 69, ""},
	{"invalid", lock.ErrInvalid, 64, ""},
}

// work is the job in virtual time. It returns its exit code, and the same as an error.
func (j caseJob) work(ctx context.Context) (int, error) {
	switch finished := backoff.Sleep(ctx, 10*time.Second); {
	case !finished && j != stopsQuietly:
		return 143, ctx.Err()
	case j == fails:
		return 3, errCaseJob
	case j == failsAsHeld:
		return 75, fmt.Errorf("a lock of the job's own: %w", lock.ErrHeld)
	}
	return 0, nil
}

// callLibrary gives package once the schedule.
func (p *casePlay) callLibrary(ctx context.Context) {
	schedule := once.Schedule(p.period.Next)
	if every, err := period.ParseDuration(p.c.per); err == nil {
		schedule = once.Every(every)
	}
	p.callOnce(ctx, caseTime(p.c.scheduled), schedule)
}

// callCron gives package once the text of --once-per.
func (p *casePlay) callCron(ctx context.Context) {
	p.callOnce(ctx, caseTime(p.c.scheduled), once.Cron(p.c.per))
}

// callWithoutSchedule gives package once only the period's time.
func (p *casePlay) callWithoutSchedule(ctx context.Context) { p.callOnce(ctx, p.due) }

func (p *casePlay) callOnce(ctx context.Context, scheduled time.Time, opts ...lock.Option) {
	var log bytes.Buffer
	l, err := lock.Open(ctx, p.url, lock.Logger(slog.New(slog.NewJSONHandler(&log, nil))))
	expect.OK(p.t, err)
	do := once.TryDo
	switch {
	case p.c.flag("--rerun") != nil:
		do = once.Redo
	case p.c.flag("--wait") != nil:
		do = once.Do
	}
	if d := p.c.duration("--wait"); d > 0 {
		opts = append(opts, lock.MaxWait(d))
	}
	if d := p.c.duration("--start-within"); d > 0 {
		opts = append(opts, once.StartWithin(d))
	}
	for _, name := range p.c.flag("--lock") {
		opts = append(opts, once.Lock(name))
	}
	err = do(ctx, l, "job", scheduled, func(ctx context.Context, r once.Run) error {
		h, _ := lock.FromContext(ctx)
		p.jobBegins(h.Name(), r)
		_, err := p.c.job.work(ctx)
		return err
	}, opts...)
	p.returned()
	l.Close()

	p.got.result, p.got.warnings = fmt.Sprint(err), caseWarnings(log.String())
	for _, r := range slices.Backward(caseResults) {
		if errors.Is(err, r.err) {
			p.got.result = r.name
		}
	}
	if err != nil {
		p.said = err.Error()
	}
}

// caseWarnings returns the events of the warnings about the job in a JSON log.
func caseWarnings(log string) string {
	var events []string
	for text := range strings.Lines(log) {
		var line struct{ Level, Msg, Event string }
		json.Unmarshal([]byte(text), &line)
		for _, event := range []string{"foreign-record", "future-record", "missed-period", "not-counted", "not-recorded", "wrong-time"} {
			if line.Level == "WARN" && (line.Msg == event || line.Event == event) {
				events = append(events, event)
			}
		}
	}
	slices.Sort(events)
	return strings.Join(events, " ")
}

func (p *casePlay) callQuiet(ctx context.Context) { p.callCommand(ctx) }

func (p *casePlay) callJSON(ctx context.Context) {
	p.callCommand(ctx, "--json")
	p.got.warnings = caseWarnings(p.said)
	if p.c.status == "" {
		return
	}
	var code int
	var out strings.Builder
	cmd := newStatus(&code)
	cmd.SetOut(&out)
	cmd.SetArgs([]string{"--url=" + p.url, "--json", "--once-per=" + p.c.per, "--overdue=0s", "job"})
	expect.OK(p.t, cmd.Execute())
	if !strings.Contains(out.String(), `"job":"`+p.c.status+`"`) || (code == exitcode.Overdue) == (p.c.status == "ok") {
		p.t.Errorf("status: exit code %d, %s; want %s", code, &out, p.c.status)
	}
}

// callCommand runs the command in this process. Only its signals and the job's processes are replaced.
func (p *casePlay) callCommand(ctx context.Context, flags ...string) {
	stderr, err := os.CreateTemp(p.t.TempDir(), "stderr")
	expect.OK(p.t, err)
	oldStderr, oldNotify, oldRunJob := os.Stderr, notify, runJob
	p.t.Cleanup(func() {
		os.Stderr, notify, runJob = oldStderr, oldNotify, oldRunJob
		stderr.Close()
	})
	os.Stderr = stderr
	notify = func(c chan<- os.Signal, signals ...os.Signal) {
		if ctx.Err() == nil && slices.Contains(signals, os.Signal(syscall.SIGTERM)) {
			context.AfterFunc(ctx, func() { c <- syscall.SIGTERM })
		}
	}
	runJob = func(j *supervise.Job) supervise.Ending {
		p.commandBegins(j.Env)
		working, cancel := j.Locks.Join(ctx)
		defer cancel()
		code, _ := p.c.job.work(working)
		asked := ctx.Err() != nil
		if asked {
			<-j.Signals
		}
		end := supervise.Ending{Code: code, Asked: asked, Signaled: asked}
		for _, h := range j.Locks {
			if h.Err() != nil {
				end.Aborted, end.Lock = true, h
			}
		}
		return end
	}

	var code int
	cmd := newRun(&code)
	cmd.SetOut(io.Discard)
	cmd.SetArgs(append(flags, p.arguments(p.c.scheduled, "true")...))
	if cmd.Execute() != nil {
		code = exitcode.Misuse
	}
	p.returned()
	text, err := os.ReadFile(stderr.Name())
	expect.OK(p.t, err)
	p.commandEnded(code, string(text))
}

// callProcess runs the command as a process. Events come before it starts, or while its job runs.
func (p *casePlay) callProcess(events meanwhile) {
	if len(events) > 0 && events[0].from < 0 {
		rest := sync.OnceFunc(func() { p.callProcess(events[1:]) })
		events[0].happen(&p.caseWorld, rest)
		rest()
		return
	}
	const begin = `echo LOCK_NAME=$LOCK_NAME LOCK_TOKEN=$LOCK_TOKEN LOCK_PERIOD=$LOCK_PERIOD LOCK_PREVIOUS=$LOCK_PREVIOUS; `
	script := map[caseJob]string{
		succeeds:     begin + "read line; exit 0",
		fails:        begin + "read line; exit 3",
		failsAsHeld:  begin + "read line; exit 75",
		stopsQuietly: `trap "exit 0" TERM; ` + begin + "while :; do sleep 0.01; done 2>/dev/null",
	}[p.c.job]
	args := p.arguments(cmp.Or(p.c.scheduled, p.c.start), "sh", "-c", script)
	cmd := command(p.t, append([]string{"run"}, args...)...)
	var stderr strings.Builder
	cmd.Stderr = &stderr
	stdin, err := cmd.StdinPipe()
	expect.OK(p.t, err)
	stdout, err := cmd.StdoutPipe()
	expect.OK(p.t, err)
	process, err := child.Start(cmd, nil)
	expect.OK(p.t, err)
	p.stop = func() { expect.OK(p.t, cmd.Process.Signal(syscall.SIGTERM)) }
	if env, _ := bufio.NewReader(stdout).ReadString('\n'); env != "" {
		p.commandBegins(strings.Fields(env))
		for _, e := range events {
			e.happen(&p.caseWorld, nil)
		}
		if len(events) == 0 {
			expect.OK(p.t, stdin.Close())
		}
	}
	<-process.Ended() // it is killed after waitTimeout
	p.commandEnded(cmd.ProcessState.ExitCode(), stderr.String())
	p.returned()
}

func (p *casePlay) arguments(scheduled string, command ...string) []string {
	args := append(strings.Fields(p.c.flags), "-q", "--url="+p.url, "--once-per="+p.c.per)
	if scheduled != "" {
		args = append(args, "--scheduled="+caseTime(scheduled).Format(time.RFC3339))
	}
	return slices.Concat(args, []string{"job", "--"}, command)
}

func (p *casePlay) commandBegins(env []string) {
	values := map[string]string{}
	for _, v := range env {
		name, value, _ := strings.Cut(v, "=")
		values[name] = value
	}
	scheduled, _ := time.Parse(time.RFC3339, values["LOCK_PERIOD"])
	previous, _ := time.Parse(time.RFC3339, values["LOCK_PREVIOUS"])
	token, _ := strconv.ParseInt(values["LOCK_TOKEN"], 10, 64)
	p.jobBegins(values["LOCK_NAME"], once.Run{Scheduled: scheduled, Previous: previous, Token: lock.Token(token)})
}

func (p *casePlay) commandEnded(code int, stderr string) {
	p.said, p.got.result = stderr, fmt.Sprint("exit code ", code)
	p.got.warnings = countedWarnings(strings.Count(stderr, "interlock: warning: "))
	for _, r := range slices.Backward(caseResults) {
		if code == r.code && strings.Contains(stderr, r.says) {
			p.got.result = r.name
		}
	}
}

// countedWarnings stands for warnings in plain text, which names no events.
func countedWarnings(n int) string { return strings.TrimSpace(strings.Repeat("warning ", n)) }

func (o caseOutcome) inPlainText() caseOutcome {
	o.warnings = countedWarnings(len(strings.Fields(o.warnings)))
	return o
}
