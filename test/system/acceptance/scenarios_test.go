//go:build unix

package acceptance

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/test/internal/catalog"
)

// scenarios run on every store, side by side, as the applications of one team would.
var scenarios = map[string]func(*testing.T, *deployment){
	"queue":          longQueue,
	"short-queue":    shortQueue,
	"migration":      migration,
	"cron-command":   cronCommand,
	"cron-library":   cronLibrary,
	"cron-recipe":    cronRecipe,
	"shop":           shop,
	"inventory":      inventoryExample,
	"leader-command": leaderCommand,
	"leader-library": leaderLibrary,
	"pool":           pool,
	"rest":           rest,
	"restart":        restart,
}

// quickStop leaves out the 15 s for which a member of a MongoDB replica set lingers before it stops.
var quickStop = map[string][]string{"mongodb": {"--setParameter=shutdownTimeoutMillisForSignaledShutdown=500"}}

func TestScenarios(t *testing.T) {
	t.Parallel()
	database := testserver.NeedPostgres(t, testserver.PostgresOptions{Stock: true})
	for store := range stores {
		t.Run(store, func(t *testing.T) {
			t.Parallel()
			shared := deploy(t, stores[store], catalog.Options{})
			shared.database = database
			for name, scenario := range scenarios {
				t.Run(name, func(t *testing.T) {
					t.Parallel()
					d := shared
					if name == "restart" {
						d = deploy(t, replicated(store), catalog.Options{Settings: quickStop[store]})
					}
					d.AwaitQuarantine(t)
					scenario(t, d)
				})
			}
		})
	}
	t.Run("seaweedfs", func(t *testing.T) {
		t.Parallel()
		d := deploy(t, catalog.Named("s3"), catalog.Options{})
		d.database = database
		for _, name := range []string{"inventory", "cron-recipe"} {
			t.Run(name, func(t *testing.T) { scenarios[name](t, d) })
		}
	})
}

func longQueue(t *testing.T, d *deployment) { queues.do(func() { queue(t, d, 10, 20, shortJob) }) }

// shortQueue hands the lock to waiters that have only just arrived.
func shortQueue(t *testing.T, d *deployment) {
	bursts.do(func() { queue(t, d, 3, 10, beginJob+"sleep 0.05; "+endJob) })
}

// queue has several shells each run their jobs, one after the other, under one lock.
func queue(t *testing.T, d *deployment, shells, jobs int, script string) {
	loop := fmt.Sprintf(`for n in $(seq %d); do
		"$INTERLOCK" run --wait 2m queue:%d -- /bin/sh -c "$1" "$0/$n" || failed=$?
	done; exit ${failed:-0}`, jobs, shells)
	w := newWorkspace(t, d.URL)
	began := time.Now()
	succeed(replicate(shells, "shell", func(name string) *process { return w.shell(loop, name, script) }))
	w.ranOnce(shells*jobs, 1)
	t.Logf("%d jobs ran, one at a time, in %v", shells*jobs, time.Since(began).Round(time.Second))
}

// migration starts five replicas at once. One migrates, for longer than the TTL, and the
// others then find the work done.
func migration(t *testing.T, d *deployment) {
	w := newWorkspace(t, d.URL)
	var replicas []*process
	bursts.do(func() {
		replicas = replicate(5, "replica", func(name string) *process { return w.service("migrate", name) })
		for _, p := range replicas {
			p.prints("ready")
		}
	})
	first := w.awaitJobs("begin", 1, replicas...)
	time.Sleep(defaultTTL + 5*time.Second)
	w.openGate()
	succeed(replicas)
	w.ranOnce(5, 1)
	if by := readFile(t, filepath.Join(w.dir, "schema")); by != first.job {
		t.Errorf("%s migrated after %s", by, first.job)
	}
}

const cronMinHold = 30 * time.Second

func cronCommand(t *testing.T, d *deployment) {
	w := newWorkspace(t, d.URL)
	cron(w, func(host string) *process {
		return w.run(host, shortJob, "-q", "--min-hold", cronMinHold.String(), "cron:command")
	})
}

func cronLibrary(t *testing.T, d *deployment) {
	w := newWorkspace(t, d.URL)
	cron(w, func(host string) *process { return w.service("cron", host) })
}

// cron has three hosts start a job in two successive minutes: first all at once, then
// two of them only when the job is over, as if their clocks were behind.
func cron(w *workspace, start func(host string) *process) {
	var next time.Time
	for minute, punctual := range []int{3, 1} {
		time.Sleep(time.Until(next))
		var hosts []*process
		bursts.do(func() {
			hosts = replicate(punctual, fmt.Sprint("punctual-", minute), start)
			if late := 3 - punctual; late > 0 {
				w.awaitJobs("end", minute+1, hosts...)
				time.Sleep(time.Second)
				hosts = append(hosts, replicate(late, "late", start)...)
			}
			await(w.t, "a host to exit", func() bool { return slices.ContainsFunc(hosts, (*process).ended) })
		})
		next = time.Now().Add(time.Minute)
		for _, p := range hosts {
			p.exits(0, exitHeld)
		}
		w.ranOnce(minute+1, 1)
	}
}

// shop has three sellers empty a shelf in Postgres. Where locks have tokens and expire, a
// fourth is paused between its read and its write until the shelf is empty.
func shop(t *testing.T, d *deployment) {
	database := d.newDatabase(t, "shop")
	db := catalog.ExecSQL(t, "pgx", database, "CREATE TABLE shelf AS SELECT 30 AS stock, 0 AS sold")

	url := d.FencedURL
	if url == "" {
		url = d.URL
	}
	locker := open(t, url)
	if _, err := lock.Fenced(locker, lock.FencingVolatile); (err == nil) != (d.FencedURL != "") {
		t.Fatalf("Fenced on a store with fencing %v: %v", locker.Guarantees().Fencing, err)
	}
	w := newWorkspace(t, url)
	w.env = append(w.env, "DATABASE_URL="+database)
	var paused *process
	var sellers []*process
	bursts.do(func() {
		if d.FencedURL != "" && locker.Guarantees().Ends == lock.EndsClock {
			paused = w.service("shop", "paused").prints("in stock").signal(syscall.SIGSTOP)
		}
		sellers = replicate(3, "seller", func(name string) *process { return w.service("shop", name).prints("ready") })
	})
	w.openGate()
	for _, p := range sellers {
		if strings.Contains(p.exits(0).output(), "stale") {
			t.Errorf("the fence refused a live holder: %v", p)
		}
	}
	if paused != nil {
		paused.signal(syscall.SIGCONT).exits(0).prints("refused as stale")
	}
	var stock, sold int
	must(t, db.QueryRowContext(bounded(t), "SELECT stock, sold FROM shelf").Scan(&stock, &sold))
	if stock != 0 || sold != 30 {
		t.Errorf("of 30 items %d were sold and %d are left", sold, stock)
	}
}

// leaderCommand runs a start script that dies at SIGTERM while its worker still drains.
func leaderCommand(t *testing.T, d *deployment) {
	const script = `(trap 'sleep 1; ` + endJob + `exit' TERM; ` + beginJob + awaitGate + `); echo done`
	w := newWorkspace(t, d.URL)
	rollingDeploy(w, killedBy(syscall.SIGTERM), func(name string) *process {
		return w.runAtTerminal(name, script, "--wait", "forever", "leader:command")
	}, "waiting for")
}

func leaderLibrary(t *testing.T, d *deployment) {
	w := newWorkspace(t, d.URL)
	rollingDeploy(w, 0, func(name string) *process { return w.service("lead", name) }, "ready")
}

// rollingDeploy replaces a follower and then the leader, twice, each with SIGTERM once
// its replacement has printed ready. A successor must lead long before a TTL is over.
func rollingDeploy(w *workspace, exitCode int, start func(name string) *process, ready string) {
	replicas := map[string]*process{}
	stop := func(name string) {
		replicas[name].signal(syscall.SIGTERM).exits(exitCode)
		delete(replicas, name)
	}
	leading := "old-0"
	bursts.do(func() {
		replicas[leading] = start(leading)
		w.awaitJobs("begin", 1, replicas[leading])
	})
	for _, name := range []string{"old-1", "new-0"} {
		replicas[name] = start(name).prints(ready)
	}
	stop("old-1")
	for n, name := range []string{"new-1", "new-2"} {
		replicas[name] = start(name).prints(ready)
		stop(leading)
		stopped := time.Now()
		leading = w.awaitJobs("begin", n+2, replicas[name]).job
		if gap := time.Since(stopped); gap > defaultTTL/2 {
			w.t.Errorf("no leader for %v", gap)
		}
	}
	for name := range replicas {
		if name != leading {
			stop(name)
		}
	}
	stop(leading)
	w.ranOnce(3, 1)
}

const (
	poolSlots = 3
	poolJobs  = 10 // of each Go worker
)

// pool has Go workers and commands share three slots.
func pool(t *testing.T, d *deployment) {
	w := newWorkspace(t, d.URL)
	run := func(name string) *process {
		return w.run(name, gatedJob, "--wait", "2m", "--slots", strconv.Itoa(poolSlots), "pool")
	}
	bursts.do(func() {
		workers := slices.Concat(replicate(2, "command", run),
			replicate(4, "worker", func(name string) *process { return w.service("pool", name).prints("ready") }))
		w.awaitJobs("begin", poolSlots, workers...) // all slots are in use at once
		w.openGate()
		succeed(workers)
		w.ranOnce(2+4*poolJobs, poolSlots)
	})
}

// rest leaves Lockers idle until their leases and sessions are over. The first call of
// each must then succeed, whether it was used before or not.
func rest(t *testing.T, d *deployment) {
	w := newWorkspace(t, d.URL)
	try := func(l lock.Locker, job string) {
		must(t, lock.TryDo(bounded(t), l, "hourly", func(ctx context.Context, h *lock.Handle) error {
			return w.record(job, h, func() error { return h.Confirm(ctx) })
		}))
	}
	used, unused := open(t, d.URL), open(t, d.URL)
	try(used, "before")
	time.Sleep(3 * defaultTTL)
	try(used, "after")
	try(unused, "first")
	w.ranOnce(3, 1)
}

// restart restarts the servers while one job runs and three wait. The running job keeps
// its lock, or is told to stop where the store's page says so. No process is restarted.
func restart(t *testing.T, d *deployment) {
	w := newWorkspace(t, d.URL)
	locker := open(t, d.URL)
	h, err := locker.Acquire(bounded(t), "report")
	must(t, err)
	job, finish := h.Join(t.Context())
	defer finish()
	finished := make(chan error, 1)
	go func() { finished <- w.record("running", h, func() error { <-job.Done(); return nil }) }()
	if d.Name == "redlock" {
		d.Servers = d.Servers[:1] // the next may follow only after max_ttl
	}
	var waiters []*process
	bursts.do(func() { // with the waiters, or the wait for this turn would use up theirs
		waiters = replicate(3, "waiter", func(name string) *process {
			return w.runAtTerminal(name, shortJob, "--wait", "3m", "report").prints("waiting for")
		})
		for _, server := range d.Servers {
			began := time.Now()
			must(t, server.Restart())
			t.Logf("the restart of %s took %v", server.Addr(), time.Since(began).Round(time.Second))
		}
	})
	select {
	case <-h.Context().Done():
		if !d.RestartEndsLocks || !errors.Is(h.Err(), lock.ErrLost) {
			t.Errorf("the running job ended: %v", h.Err())
		}
	case <-time.After(defaultTTL + 5*time.Second):
		if d.RestartEndsLocks {
			t.Error("the running job still trusts its lock")
		}
	}
	finish()
	must(t, <-finished)
	if err := h.Release(bounded(t)); !d.RestartEndsLocks {
		must(t, err)
	}
	must(t, lock.Do(bounded(t), locker, "report", func(ctx context.Context, h *lock.Handle) error {
		return w.record("next", h, func() error { return h.Confirm(ctx) })
	}))
	succeed(waiters)
	w.ranOnce(5, 1)
}
