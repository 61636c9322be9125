//go:build unix

package acceptance

import (
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/test/internal/catalog"
)

func TestBreakOwner_EveryStore_MatchesTheWholeLabel(t *testing.T) {
	t.Parallel()
	label := " 7 +größe/€✓! %41 \"a\"\n"
	label += strings.Repeat("x", lock.MaxOwnerLen-len(label)-1) + " "
	for store, setup := range stores {
		t.Run(store, func(t *testing.T) {
			t.Parallel()
			url := deploy(t, setup, catalog.Options{}).URL
			if store == "redlock" {
				url = catalog.WithQuery(url, "quarantine=off&max_ttl=2h")
			}
			w := newWorkspace(t, url)
			if slices.Contains(sessionStores, store) {
				breakOwnRun(w, store, label)
			} else {
				breakOwnTicket(w, label)
			}
		})
	}
}

func breakOwnRun(w *workspace, store, label string) {
	holder := w.run("holder", gatedJob, "--wait=1m", "--owner", label, "deploy")
	w.awaitJobs("begin", 1, holder)
	if store == "postgres" || store == "mysql" {
		w.interlock("break", "--owner", label, "deploy").exits(exitUsage).prints("shows no label")
		w.openGate()
		holder.exits(0)
		return
	}
	w.interlock("break", "--owner", label[:len(label)-1], "deploy").exits(exitHeld)
	w.interlock("break", "--owner", label, "deploy").exits(0)
	holder.exits(exitLost)
}

// breakOwnTicket breaks a lock that was used and extended, and whose last step is paused.
func breakOwnTicket(w *workspace, label string) {
	var step *process
	bursts.do(func() {
		ticket := w.ticket("--for=30m", "--wait=1m", "--owner", label, "deploy")
		w.run("first", "exit 0", "--ticket", ticket).exits(0)
		w.interlock("extend", "--for=1h", ticket).exits(0)
		w.interlock("break", "--owner", label[:len(label)-1], "deploy").exits(exitHeld)
		step = w.run("step", gatedJob, "--ttl=12s", "--ticket", ticket)
		w.awaitJobs("begin", 1, step)
	})
	step.signal(syscall.SIGSTOP)
	w.interlock("break", "--owner", label, "deploy").exits(0)
	next := w.ticket("--for=1h", "deploy")
	step.signal(syscall.SIGCONT).exits(exitLost)
	w.interlock("release", next).exits(0)
}
