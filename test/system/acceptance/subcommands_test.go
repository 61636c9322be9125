//go:build unix

package acceptance

import (
	"regexp"
	"slices"
	"strconv"
	"syscall"
	"testing"
)

// subcommands each check what one of them does with a URL.
var subcommands = map[string]func(*workspace, variant){
	"run":          checkRun,
	"status":       checkStatus,
	"list":         checkList,
	"watch":        checkWatch,
	"break":        checkBreak,
	"forget":       checkForget,
	"copy-records": checkCopyRecords,
	"doctor":       checkDoctor,
	"bench":        checkBench,
	"torture":      checkTorture,
	"acquire":      checkAcquire,
	"extend":       checkExtend,
	"release":      checkRelease,
}

func TestEverySubcommandIsCovered(t *testing.T) {
	withoutURL := []string{"completion", "help", "version"}
	help := newWorkspace(t, "").interlock("--help").exits(0).output()
	listed := regexp.MustCompile(`(?m)^  ([a-z-]+)  +[A-Z]`).FindAllStringSubmatch(help, -1)
	if len(listed) < len(subcommands) {
		t.Fatalf("found only %q in:\n%s", listed, help)
	}
	for _, m := range listed {
		if subcommands[m[1]] == nil && !slices.Contains(withoutURL, m[1]) {
			t.Errorf("no check for interlock %s", m[1])
		}
	}
}

// TestSubcommands does not run beside the scenarios, since bench and torture use all processors.
func TestSubcommands(t *testing.T) {
	running := make(semaphore, 2*processors+1)
	for _, v := range variants {
		t.Run(v.store+"-"+v.name, func(t *testing.T) {
			t.Parallel()
			running <- struct{}{}
			t.Cleanup(func() { <-running }) // after the servers have stopped
			d := v.start(t)
			for name, check := range subcommands {
				t.Run(name, func(t *testing.T) {
					w := newWorkspace(t, d.URL)
					w.env = append(w.env, d.env...)
					check(w, v)
				})
			}
		})
	}
}

// hold starts a job that has the lock name until the gate opens.
func (w *workspace) hold(name string) *process {
	w.t.Helper()
	holder := w.run("holder", gatedJob, "--wait", "1m", name)
	w.awaitJobs("begin", 1, holder)
	return holder
}

// beside runs look while a job has the lock name, which must not disturb the job.
func (w *workspace) beside(name string, look func()) {
	bursts.do(func() {
		holder := w.hold(name)
		look()
		w.openGate()
		holder.exits(0)
	})
}

func checkRun(w *workspace, v variant) {
	var waiter *process
	w.beside("report", func() {
		w.run("rival", shortJob, "report").exits(exitHeld)
		waiter = w.runAtTerminal("waiter", shortJob, "--wait", "1m", "report").prints("waiting for")
	})
	waiter.exits(0)
	w.ranOnce(2, 1)
	if base := parseQuery(w.t, v.query).Get("token_base"); base != "" {
		least, err := strconv.ParseInt(base, 10, 64)
		must(w.t, err)
		if token := w.awaitJobs("begin", 1).token; token <= least {
			w.t.Errorf("token %d with token_base=%d", token, least)
		}
	}
}

// storesNames is false where the server knows only hashes and sessions.
func (v variant) storesNames() bool { return v.store != "postgres" && v.store != "mysql" }

func checkStatus(w *workspace, v variant) {
	w.beside("backup", func() {
		w.interlock("status", "unused").exits(1)
		status := w.interlock("status", "backup").exits(0).prints("held")
		if v.storesNames() {
			status.prints(parseQuery(w.t, v.query).Get("owner"))
		}
	})
}

func checkList(w *workspace, v variant) {
	w.beside("import", func() {
		list := w.interlock("list")
		switch {
		case v.store == "mysql": // its page says that it cannot list
			list.exits(exitUsage).prints("list")
		case v.storesNames():
			list.exits(0).prints("import")
		default:
			list.exits(0).prints("held")
		}
	})
}

func checkWatch(w *workspace, _ variant) {
	var watch *process
	w.beside("export", func() { watch = w.interlock("watch", "export").prints(watchHeld) })
	watch.prints(watchFree).signal(syscall.SIGINT).exits(0, killedBy(syscall.SIGINT))
}

// What watch prints.
const (
	watchHeld = "no waiters"
	watchFree = "not held"
)

func checkBreak(w *workspace, v variant) {
	if v.store == "mysql" { // its page says that it cannot break a lock
		w.beside("stuck", func() { w.interlock("break", "--yes", "stuck").exits(exitUsage) })
		return
	}
	var holder *process
	bursts.do(func() { holder = w.hold("stuck") })
	w.interlock("break", "--yes", "stuck").exits(0)
	holder.exits(exitLost)
	w.run("next", "echo ran", "--wait", "1m", "stuck").exits(0).prints("ran")
}

// checkDoctor accepts findings, since stock settings are not the safest, but no failure.
func checkDoctor(w *workspace, _ variant) {
	w.beside("mail", func() { w.interlock("doctor").exits(0, 1).prints("\n") })
}

func checkBench(w *workspace, v variant) {
	loads.do(func() { w.interlock("bench", "--rounds", "1").exits(0).prints(v.store) })
}

func checkTorture(w *workspace, v variant) {
	loads.do(func() { w.interlock("torture", "--for", "3s").exits(0).prints(v.store) })
}
