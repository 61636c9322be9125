//go:build unix

package acceptance

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/once"
	"github.com/interlock-go/lock/test/internal/catalog"
)

// loopPeriod leaves time for a dead holder's lock to expire, and for a restart of the store.
const loopPeriod = 20 * time.Second

// loop runs a job that notes its period. The first run after the file "hang" appears never ends.
func (i instance) loop(ctx context.Context) error {
	return once.Loop(ctx, i.locker, "loop", once.Every(loopPeriod), func(ctx context.Context, r once.Run) error {
		h, _ := lock.FromContext(ctx)
		return i.record(fmt.Sprint(i.name, "@", r.Scheduled.Unix()), h, func() error {
			if os.Remove("hang") == nil {
				<-ctx.Done()
			}
			return ctx.Err()
		})
	})
}

func TestLoop_ThreeProcessesThroughAKillAndAnOutage_EachPeriodRunsOnce(t *testing.T) {
	t.Parallel()
	for store, settings := range map[string][]string{"redis": {"--appendonly", "yes", "--appendfsync", "always"}, "etcd": nil, "zookeeper": nil, "postgres+table": nil} {
		t.Run(store, func(t *testing.T) {
			t.Parallel()
			d := deploy(t, stores[store], catalog.Options{Tuned: true, Settings: settings})
			w := newWorkspace(t, catalog.WithQuery(d.URL, "ttl=4s&max_wait=100ms"))
			hosts := replicate(3, "host", func(name string) *process { return w.service("loop", name) })
			_, first := loopRun(t, w.awaitJobs("end", 1, hosts...))

			writeFile(t, w.dir+"/hang", "", 0o600)
			victim, _ := loopRun(t, w.awaitJobs("begin", 2, hosts...))
			await(t, "the job to hang", func() bool { _, err := os.Stat(w.dir + "/hang"); return err != nil })
			hosts[victim].signal(syscall.SIGKILL).exits(killedBy(syscall.SIGKILL))
			hosts = slices.Delete(hosts, victim, victim+1)
			_, second := loopRun(t, w.awaitJobs("end", 2, hosts...))

			// The store is down when the third period begins.
			l := open(t, d.URL)
			await(t, "the record", func() bool { last, err := once.Last(bounded(t), l, "loop"); return err == nil && last.Equal(second) })
			must(t, d.Servers[0].Kill())
			time.Sleep(time.Until(second.Add(loopPeriod + 2*time.Second)))
			must(t, d.Servers[0].Restart())
			w.awaitJobs("end", 4, hosts...)
			for _, p := range hosts {
				p.signal(syscall.SIGTERM).exits(0)
			}

			want := first
			for _, e := range parseJournal(t, readFile(t, string(w.journal))) {
				host, period := loopRun(t, e)
				t.Logf("%s: period %d on host %d", e.event, period.Sub(first)/loopPeriod, host)
				if !period.Equal(want) {
					t.Errorf("got the period %v, want %v", period, want)
				}
				if e.event == "end" {
					want = want.Add(loopPeriod)
				}
			}
		})
	}
}

// crash runs a job that kills its process. Its period outlasts the test.
func (i instance) crash(ctx context.Context) error {
	return once.Loop(ctx, i.locker, "crash", once.Every(1000*24*time.Hour), func(context.Context, once.Run) error {
		return syscall.Kill(os.Getpid(), syscall.SIGKILL)
	})
}

func TestLoop_JobKillsItsProcess_RestartsShareThePauses(t *testing.T) {
	t.Parallel()
	const crashes, pauses = 4, (2 + 6 + 18) * time.Second
	for _, store := range []string{"file", "redis", "etcd", "zookeeper", "postgres+table"} {
		t.Run(store, func(t *testing.T) {
			t.Parallel()
			d := deploy(t, stores[store], catalog.Options{Tuned: true})
			w := newWorkspace(t, catalog.WithQuery(d.URL, "ttl=4s"))
			began, crashed := time.Now(), 0
			hosts := replicate(3, "host", func(name string) *process { return w.service("crash", name) })
			await(t, "the crashes", func() bool {
				for i, p := range hosts {
					if p.ended() {
						p.exits(killedBy(syscall.SIGKILL))
						crashed++
						t.Logf("crash %d after %v", crashed, time.Since(began))
						hosts[i] = w.service("crash", "restarted")
					}
				}
				return crashed >= crashes
			})
			if took := time.Since(began); took < pauses {
				t.Errorf("%d crashes in %v, want at least %v", crashed, took, pauses)
			}
		})
	}
}

// loopRun returns who ran which period.
func loopRun(t *testing.T, e entry) (host int, period time.Time) {
	name, seconds, _ := strings.Cut(e.job, "@")
	host, err := strconv.Atoi(strings.TrimPrefix(name, "host-"))
	must(t, err)
	unix, err := strconv.ParseInt(seconds, 10, 64)
	must(t, err)
	return host, time.Unix(unix, 0)
}
