//go:build unix

package acceptance

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"strings"
	"testing"

	"github.com/interlock-go/lock"
)

// journal is a file to which jobs append "begin|end JOB TOKEN SLOT" while they hold their
// lock. The order of its lines shows overlaps without any clock.
type journal string

// record runs work between its two lines.
func (j journal) record(job string, h *lock.Handle, work func() error) error {
	f, err := os.OpenFile(string(j), os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	token, _ := h.Token()
	if _, err := fmt.Fprintln(f, "begin", job, int64(token), h.Slot()); err != nil {
		return err
	}
	failed := work()
	_, err = fmt.Fprintln(f, "end", job, 0, 0)
	return errors.Join(failed, err)
}

type entry struct {
	event, job  string
	token, slot int64
}

func parseJournal(t *testing.T, text string) (all []entry) {
	for line := range strings.Lines(text) {
		if !strings.HasSuffix(line, "\n") {
			break // still being written
		}
		var e entry
		_, err := fmt.Sscan(line, &e.event, &e.job, &e.token, &e.slot)
		must(t, err)
		all = append(all, e)
	}
	return all
}

// awaitJobs returns the nth entry with that event, once there is one.
func (w *workspace) awaitJobs(event string, n int, running ...*process) (nth entry) {
	w.t.Helper()
	await(w.t, fmt.Sprintf("%d jobs to %s", n, event), func() bool {
		seen := 0
		for _, e := range parseJournal(w.t, readFile(w.t, string(w.journal))) {
			if e.event == event && seen < n {
				nth = e
				seen++
			}
		}
		return seen == n
	}, running...)
	return nth
}

// ranOnce checks that so many jobs were done, each once, and at most slots at a time.
func (w *workspace) ranOnce(jobs int, slots int64) {
	w.t.Helper()
	must(w.t, checkJournal(parseJournal(w.t, readFile(w.t, string(w.journal))), jobs, slots))
}

func checkJournal(entries []entry, jobs int, slots int64) error {
	begun, running := map[string]bool{}, map[int64]string{}
	var token int64
	for _, e := range entries {
		switch {
		case e.event == "end":
			maps.DeleteFunc(running, func(_ int64, job string) bool { return job == e.job })
		case begun[e.job]:
			return fmt.Errorf("%s ran twice", e.job)
		case running[e.slot] != "":
			return fmt.Errorf("%s began before %s had ended", e.job, running[e.slot])
		case e.slot < 0 || e.slot >= slots:
			return fmt.Errorf("%s had slot %d of %d", e.job, e.slot, slots)
		case e.token != 0 && e.token <= token:
			return fmt.Errorf("%s had token %d after %d", e.job, e.token, token)
		default:
			begun[e.job], running[e.slot], token = true, e.job, max(token, e.token)
		}
	}
	if len(begun) != jobs || len(running) > 0 {
		return fmt.Errorf("%d jobs began, want %d; unfinished: %v", len(begun), jobs, running)
	}
	return nil
}

func TestJournalShowsFaults(t *testing.T) {
	for want, text := range map[string]string{
		"a ran twice":      "begin a 0 0,end a 0 0,begin a 0 0,end a 0 0,",
		"b began before a": "begin a 0 0,begin b 0 0,end a 0 0,end b 0 0,",
		"slot 1 of 1":      "begin a 0 0,begin b 0 1,end a 0 0,end b 0 0,",
		"token 5 after 5":  "begin a 5 0,end a 0 0,begin b 5 0,end b 0 0,",
		"1 jobs began":     "begin a 0 0,end a 0 0,",
		"map[0:b]":         "begin a 0 0,end a 0 0,begin b 0 0,",
	} {
		err := checkJournal(parseJournal(t, strings.ReplaceAll(text, ",", "\n")), 2, 1)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", text, err, want)
		}
	}
}
