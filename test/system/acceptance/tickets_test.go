//go:build unix

package acceptance

import (
	"encoding/json"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/test/internal/catalog"
)

// sessionStores have locks that end with their session or process.
var sessionStores = []string{"file", "mysql", "postgres", "zookeeper"}

var ticketWord = regexp.MustCompile(`(?m)^ilk1_[\w-]+$`)

// ticket runs interlock acquire, which must succeed.
func (w *workspace) ticket(args ...string) string {
	w.t.Helper()
	p := w.interlock(append([]string{"acquire"}, args...)...).exits(0)
	ticket := ticketWord.FindString(p.output())
	if ticket == "" {
		w.t.Fatalf("no ticket: %v", p)
	}
	return ticket
}

// detached is the holder of the lock name, as another process sees it.
func detached(t *testing.T, l lock.Locker, name string) lock.Entry {
	t.Helper()
	all, err := lock.Inspect(bounded(t), l, name)
	must(t, err)
	if len(all) == 0 || !all[0].Detachable {
		t.Fatalf("%s has the entries %+v, want a detached holder", name, all)
	}
	return all[0]
}

func TestTickets(t *testing.T) {
	t.Parallel()
	for store, setup := range stores {
		t.Run(store, func(t *testing.T) {
			t.Parallel()
			url := deploy(t, setup, catalog.Options{}).URL
			if slices.Contains(sessionStores, store) {
				ticketRefused(t, url)
				return
			}
			if store == "redlock" {
				url = catalog.WithQuery(url, "quarantine=off")
				newWorkspace(t, url).interlock("acquire", "--for=1h", "deploy").exits(exitUsage).prints("raise max_ttl")
				url += "&max_ttl=2h"
			}
			for name, scenario := range map[string]func(*testing.T, string){
				"deploy": ticketDeploy, "expiry": ticketExpiry, "concurrent": ticketConcurrent, "killed": ticketKilled, "break": ticketBreak,
			} {
				t.Run(name, func(t *testing.T) {
					t.Parallel()
					scenario(t, url)
				})
			}
		})
	}
}

// ticketRefused has another holder, so an attempt to acquire would give 75.
func ticketRefused(t *testing.T, url string) {
	w := newWorkspace(t, url)
	w.beside("deploy", func() {
		w.interlock("acquire", "--for=20s", "deploy").exits(exitUsage).prints("after its process has ended")
	})
}

func ticketDeploy(t *testing.T, url string) {
	w, l := newWorkspace(t, url), open(t, url)
	bursts.do(func() {
		var got struct {
			Ticket  string
			Token   int64
			Expires time.Time
		}
		must(t, json.Unmarshal([]byte(w.shell(`"$INTERLOCK" acquire --for 1h --json deploy 2>log`).exits(0).output()), &got))
		if left := time.Until(got.Expires); left > time.Hour || left < time.Hour-timeout {
			t.Errorf("expires in %v, want an hour", left)
		}
		w.run("rival", shortJob, "deploy").exits(exitHeld)
		w.interlock("acquire", "--for=1h", "deploy").exits(exitHeld)

		w.run("failing", beginJob+"exit 3", "--ticket", got.Ticket).exits(3)
		if token := w.awaitJobs("begin", 1).token; token != got.Token || token == 0 && l.Guarantees().Fencing != lock.FencingNone {
			t.Errorf("LOCK_TOKEN is %d, and acquire printed %d", token, got.Token)
		}
		w.interlock("extend", "--for=1m", got.Ticket).exits(0)
		if left := detached(t, l, "deploy").Left; left < time.Hour-timeout {
			t.Errorf("%v is left of an hour", left)
		}
		w.interlock("extend", "--for=2h", got.Ticket).exits(0)
		if left := detached(t, l, "deploy").Left; left < 2*time.Hour-timeout {
			t.Errorf("%v is left of two hours", left)
		}
		w.interlock("release", got.Ticket).exits(0)

		next := w.ticket("--for=1h", "deploy")
		w.interlock("release", got.Ticket).exits(exitLost).prints("stale")
		w.interlock("extend", "--for=1h", got.Ticket).exits(exitLost)
		w.run("stale", "exit 0", "--ticket", got.Ticket).exits(exitLost)
		w.interlock("release", next[:len(next)-1]).exits(exitUsage).prints("damaged")
		w.interlock("release", "--url=memory://other", next).exits(exitUsage).prints("another store")
		w.run("rival", shortJob, "deploy").exits(exitHeld)
		w.interlock("release", next).exits(0)
	})
}

func ticketExpiry(t *testing.T, url string) {
	w, l := newWorkspace(t, url), open(t, url)
	var ticket string
	bursts.do(func() { ticket = w.ticket("--for=5s", "expiring") })
	_, err := l.Acquire(bounded(t), "expiring", lock.MaxWait(defaultTTL*2/3))
	must(t, err)
	w.interlock("release", ticket).exits(exitLost)
}

func ticketConcurrent(t *testing.T, url string) {
	w := newWorkspace(t, url)
	bursts.do(func() {
		ticket := w.ticket("--for=1h", "parallel")
		const noToken = "LOCK_TOKEN=0; " // the journal wants each job's token to be greater
		steps := replicate(4, "step", func(name string) *process { return w.run(name, noToken+gatedJob, "--ticket", ticket, "--wait=2m") })
		w.awaitJobs("begin", 1, steps...)
		w.run("impatient", shortJob, "--ticket", ticket).exits(exitHeld).prints("in use")
		w.interlock("release", "--wait=0s", ticket).exits(exitHeld)
		w.openGate()
		succeed(steps)
		w.ranOnce(4, 1)
		w.interlock("release", ticket).exits(0)
	})
}

// ticketKilled releases a lock, and breaks another, after the step that used it was killed.
func ticketKilled(t *testing.T, url string) {
	for _, cleanUp := range []string{`release "$0"`, `break --yes "$1"`} {
		name := "killed-" + strings.Fields(cleanUp)[0]
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorkspace(t, catalog.WithQuery(url, "ttl=8s"))
			var ticket string
			bursts.do(func() {
				ticket = w.ticket("--for=1h", name)
				step := w.run("step", gatedJob, "--ticket", ticket)
				w.awaitJobs("begin", 1, step)
				step.signal(syscall.SIGKILL).exits(killedBy(syscall.SIGKILL))
			})
			w.shell(`"$INTERLOCK" `+cleanUp, ticket, name).exits(0)
			w.run("next", "exit 0", name).exits(0)
		})
	}
}

// ticketBreak breaks an idle ticket, and one in use. A step finds out after a third of its TTL at
// most, and one that frees nothing blocks the lock for a whole TTL after that.
func ticketBreak(t *testing.T, url string) {
	w := newWorkspace(t, url)
	var step *process
	bursts.do(func() {
		lost := w.ticket("--for=1h", "stuck")
		w.interlock("break", "--yes", "stuck").exits(0).prints("ticket is now stale")
		used := w.ticket("--for=1h", "stuck")
		w.interlock("release", lost).exits(exitLost)
		step = w.run("step", "trap '' TERM; "+gatedJob, "--ticket", used)
		w.awaitJobs("begin", 1, step)
	})
	began := time.Now()
	w.interlock("break", "--yes", "stuck").exits(0)
	took := time.Since(began)
	w.run("next", "exit 0", "stuck").exits(0)
	step.exits(exitLost).prints("the ticket is stale")
	t.Logf("free after %v", took.Round(100*time.Millisecond))
	if took > defaultTTL {
		t.Errorf("break took longer than the TTL of %v", defaultTTL)
	}
}

func TestTicketStep_Outage_CanBeRepeatedOrOutlastsIt(t *testing.T) {
	t.Parallel()
	for store, setup := range stores {
		if slices.Contains(sessionStores, store) {
			continue
		}
		t.Run(store, func(t *testing.T) {
			t.Parallel()
			var proxies []*faultproxy.Proxy
			url := deploy(t, setup, catalog.Options{Route: func(addr string) string {
				p, err := faultproxy.New(addr)
				must(t, err)
				t.Cleanup(p.Close)
				proxies = append(proxies, p)
				return p.Addr()
			}}).URL
			if store == "redlock" {
				url = catalog.WithQuery(url, "quarantine=off&max_ttl=2h")
			}
			ticketOutage(t, url, func(mode faultproxy.Mode) {
				for _, p := range proxies {
					p.SetMode(mode)
				}
			})
		})
	}
}

func ticketOutage(t *testing.T, url string, setNetwork func(faultproxy.Mode)) {
	w := newWorkspace(t, url)
	var ticket string
	var step, patient *process
	bursts.do(func() {
		ticket = w.ticket("--for=1h", "deploy")
		step = w.run("step", gatedJob, "--ticket", ticket)
		patient = w.run("patient", gatedJob, "--ticket", w.ticket("--for=1h", "other"), "--ttl=2m")
		w.awaitJobs("begin", 2, step, patient)
	})
	setNetwork(faultproxy.Blackhole)
	time.Sleep(45 * time.Second)
	setNetwork(faultproxy.Pass)
	step.exits(exitLost).prints("the ticket is still valid").prints("--ttl")
	w.run("rival", "exit 0", "deploy").exits(exitHeld)
	w.run("again", "exit 0", "--ticket", ticket, "--wait=2m").exits(0)
	w.interlock("release", ticket).exits(0)
	w.interlock("status", "deploy").exits(1)
	w.openGate()
	patient.exits(0)
}

// The checks of TestSubcommands follow. 40 s is within max_ttl of every variant.

func checkAcquire(w *workspace, v variant) {
	if slices.Contains(sessionStores, v.store) {
		w.interlock("acquire", "--for=40s", "rollout").exits(exitUsage)
		return
	}
	w.withTicket(v, "rollout", func(string) { w.run("rival", shortJob, "rollout").exits(exitHeld) })
}

func checkExtend(w *workspace, v variant) {
	w.withTicket(v, "rollback", func(ticket string) { w.interlock("extend", "--for=40s", ticket).exits(0) })
}

func checkRelease(w *workspace, v variant) {
	w.withTicket(v, "promote", func(ticket string) {
		w.interlock("release", ticket).exits(0)
		w.interlock("status", "promote").exits(1)
	})
}

// withTicket calls use with a ticket of the lock name, if the store has tickets.
func (w *workspace) withTicket(v variant, name string, use func(ticket string)) {
	if !slices.Contains(sessionStores, v.store) {
		bursts.do(func() { use(w.ticket("--for=40s", name)) })
	}
}
