package acceptance

import (
	"cmp"
	"fmt"
	"strings"
	"testing"
	"time"
)

type termEventKind string

const (
	termBegan   termEventKind = "begin"
	termEnded   termEventKind = "end"
	termLost    termEventKind = "lost"    // it has ended, and the event's time is the Handle's deadline
	termTrusted termEventKind = "trusted" // after a pause, the Handle says that the lock is held
	// The test writes these two: before it kills or pauses a process, and before it resumes one.
	processStopped termEventKind = "stop"
	processResumed termEventKind = "resume"
)

// termEvent is a line in the journal of leader.Spread.
type termEvent struct {
	kind          termEventKind
	process, name string
	token         int64
	at            time.Time
}

func (e termEvent) String() string {
	return fmt.Sprintf("%s %s %s %d %d", e.kind, e.process, cmp.Or(e.name, "-"), e.token, e.at.UnixMicro())
}

// termJudge checks a journal line by line. A term may begin beside an earlier one only if the
// process of that one is stopped. If it resumes, its Handle must have expired before that begin.
type termJudge struct {
	fenced bool

	last     map[string]termEvent    // the begin of each name's latest term
	running  map[string]bool         // by name
	stopped  map[string]bool         // by process
	replaced map[[2]string]termEvent // by stopped process and name: the begin of the next term

	lines, terms  int
	lastBegin     time.Time
	moves, losses int // a move is a term in another process than the name's last
}

func newTermJudge(fenced bool) *termJudge {
	return &termJudge{
		fenced: fenced, last: map[string]termEvent{}, running: map[string]bool{},
		stopped: map[string]bool{}, replaced: map[[2]string]termEvent{},
	}
}

func parseTermEvent(line string) (e termEvent, err error) {
	var micros int64
	if _, err := fmt.Sscan(line, &e.kind, &e.process, &e.name, &e.token, &micros); err != nil {
		return e, fmt.Errorf("%q: %w", line, err)
	}
	e.at = time.UnixMicro(micros)
	return e, nil
}

func (j *termJudge) check(line string) error {
	e, err := parseTermEvent(line)
	if err != nil {
		return err
	}
	j.lines++
	if e.kind == termLost {
		j.losses++
	}
	key := [2]string{e.process, e.name}
	next, replaced := j.replaced[key]
	switch {
	case e.kind == processStopped || e.kind == processResumed:
		j.stopped[e.process] = e.kind == processStopped
	case replaced && (e.kind != termLost || e.at.After(next.at)):
		return fmt.Errorf("a paused process relied on its lock: %q after %q", e, next)
	case replaced:
		delete(j.replaced, key)
	case e.kind == termBegan:
		return j.begin(e)
	case e.kind != termTrusted:
		delete(j.running, e.name)
	}
	return nil
}

func (j *termJudge) begin(e termEvent) error {
	last := j.last[e.name]
	switch {
	case j.running[e.name] && !j.stopped[last.process]:
		return fmt.Errorf("overlap: %q before the end of %q", e, last)
	case j.fenced && e.token <= last.token:
		return fmt.Errorf("the token has not grown: %q after %d", e, last.token)
	case j.running[e.name]:
		j.replaced[[2]string{last.process, e.name}] = e
	}
	if e.process != last.process {
		j.moves++
	}
	j.terms++
	j.last[e.name], j.running[e.name], j.lastBegin = e, true, e.at
	return nil
}

func TestTermJudge_ShowsFaults(t *testing.T) {
	const takeover = "begin a x 1 1,stop a - 0 2,begin b x 2 5,resume a - 0 6,"
	for text, want := range map[string]string{
		"begin a x 1 1,begin b x 2 2":                             "overlap",
		"begin a x 1 1,stop a - 0 2,resume a - 0 3,begin b x 2 4": "overlap",
		"begin a x 1 1,end a x 1 2,begin b x 1 3":                 "has not grown",
		"begin a x 0 1":                         "has not grown",
		takeover + "trusted a x 1 7":            "relied on",
		takeover + "end a x 1 7":                "relied on",
		takeover + "lost a x 1 6":               "relied on",
		takeover + "lost a x 1 4,begin a x 3 7": "overlap",
	} {
		j := newTermJudge(true)
		var err error
		for line := range strings.SplitSeq(text, ",") {
			must(t, err)
			err = j.check(line)
		}
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", text, err, want)
		}
	}
}
