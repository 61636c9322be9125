//go:build unix

package acceptance

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/fence"
	"github.com/interlock-go/lock/test/catalog"
)

// storeURLs are an entry's url and second_url.
type storeURLs struct{ first, second string }

// hostConfig is all that a move changes on a host.
type hostConfig struct{ stock, jobs storeURLs }

func (c hostConfig) locksFile() string {
	return fmt.Sprintf(`lockers:
  stock:   {url: %q, second_url: %q, purpose: correctness, fencing: volatile}
  reports: {url: %q, second_url: %q, purpose: efficiency, records: true, copy_records: [yearly]}
`, c.stock.first, c.stock.second, c.jobs.first, c.jobs.second)
}

// rollout is three hosts. Each serves the inventory example, and starts two jobs with the command.
// The hourly job has a new period after each restart. The yearly one succeeds only before the
// first move, so its record must be copied.
type rollout struct {
	*warehouse

	configs [3]hostConfig
	servers [3]*inventoryServer
	hours   int
}

func newRollout(t *testing.T, url string) *rollout {
	t.Helper()
	r := &rollout{warehouse: newWarehouse(t)}
	for host := range r.servers {
		r.configs[host] = hostConfig{stock: storeURLs{first: url}, jobs: storeURLs{first: url}}
		r.servers[host] = r.serve(r.configs[host].locksFile())
	}
	r.yearlyJob(0).exits(0)
	return r
}

func (r *rollout) job(host int, name, every string, scheduled time.Time) *process {
	cmd := runCommand(name+"@"+rfc3339(scheduled), beginJob+"sleep 0.1; "+endJob, []string{"--once-per", every, "--scheduled", rfc3339(scheduled), name})
	cmd.Env = []string{"LOCK_URL=" + r.configs[host].jobs.first, "LOCK_SECOND_URL=" + r.configs[host].jobs.second}
	return r.start(cmd)
}

func (r *rollout) hourlyJob(host int) *process {
	return r.job(host, "hourly", "1h", firstPeriod.Add(time.Duration(r.hours)*time.Hour))
}

func (r *rollout) yearlyJob(host int) *process {
	return r.job(host, "yearly", "CRON_TZ=UTC @yearly", firstPeriod)
}

// restart gives a host another config, while the others take orders.
func (r *rollout) restart(host int, c hostConfig) {
	r.servers[host].stop()
	r.configs[host], r.servers[host] = c, r.serve(c.locksFile())
}

// deploy restarts one host after the other. It waits for no semaphore, because the orders would
// use a processor meanwhile.
func (r *rollout) deploy(c hostConfig) {
	for host := range r.servers {
		r.restart(host, c)
		succeed([]*process{r.hourlyJob(host), r.yearlyJob(host)}) // late, for periods that are done
		r.hours++
		for _, p := range []*process{r.hourlyJob(0), r.hourlyJob(1), r.hourlyJob(2)} {
			p.exits(0, exitHeld)
		}
		for _, s := range r.servers {
			s.awaitOrders()
		}
	}
}

// move follows docs/migrating.md.
func (r *rollout) move(to string, withJobs bool) {
	c := r.configs[0]
	from := c.stock.first
	advice := r.interlock("doctor", "--url", from, "--second-url", to).exits(0, 1).output()
	if base := regexp.MustCompile(`second URL is the new store, set (token_base=\d+)`).FindStringSubmatch(advice); base != nil {
		to = catalog.WithQuery(to, base[1])
	}
	step := func(urls storeURLs) (refused int64) {
		if c.stock = urls; withJobs {
			c.jobs = urls
		}
		before := r.refused.Load()
		r.deploy(c)
		return r.refused.Load() - before
	}

	refused := step(storeURLs{from, to})
	oldToken := lock.Token(r.number(`SELECT token FROM interlock_fence`))
	step(storeURLs{to, from}) // Until they restart, the other hosts' tokens are stale.
	if refused += step(storeURLs{first: to}); refused > 0 {
		r.t.Errorf("%d orders were refused while all tokens came from one store; doctor said:\n%s", refused, advice)
	}
	must(r.t, lock.Do(bounded(r.t), open(r.t, to), "sku:lamp", func(ctx context.Context, _ *lock.Handle) error {
		if err := fence.Postgres.Raise(ctx, r.db, "sku:lamp", oldToken); !errors.Is(err, fence.ErrStale) {
			r.t.Errorf("a token of the old store got %v, want ErrStale", err)
		}
		return nil
	}))
}

// jobsRanOnce ignores the order of tokens: during a move they come from two stores.
func (r *rollout) jobsRanOnce() error {
	entries := parseJournal(r.t, readFile(r.t, string(r.journal)))
	for i := range entries {
		entries[i].token = 0
	}
	return checkJournal(entries, r.hours+2, 1) // with hour 0 and the year
}

func TestMove_RollingConfigEdits_NothingLostOrRepeated(t *testing.T) {
	t.Parallel()
	for name, route := range map[string]string{
		"short": "redis postgres+table",
		"long":  "redis etcd zookeeper postgres+table redlock postgres",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var all []*deployment
			for store := range strings.FieldsSeq(route) {
				d := deploy(t, stores[store], catalog.Options{})
				d.AwaitQuarantine(t)
				all = append(all, d)
			}
			r := newRollout(t, all[0].FencedURL)
			for _, d := range all[1:] {
				r.move(d.FencedURL, d.Name != "postgres") // which keeps no records
				must(t, r.jobsRanOnce())
				t.Logf("on %s after %d orders and %d periods", d.Name, r.accepted.Load(), r.hours+1)
			}
			for _, s := range r.servers {
				s.stop()
			}
			r.audit()
		})
	}
}

// The checks of the test above find what a move without the second URL does.
func TestMove_OnlyURLChanged_OverlapsAndRepeats(t *testing.T) {
	t.Parallel()
	r := newRollout(t, deploy(t, stores["redis"], catalog.Options{}).FencedURL)
	other := storeURLs{first: deploy(t, stores["redis"], catalog.Options{}).FencedURL}
	r.restart(0, hostConfig{stock: other, jobs: other})
	await(t, "an overlap", func() bool { return r.overlaps() > 0 })
	r.yearlyJob(0).exits(0)
	if err := r.jobsRanOnce(); !strings.Contains(fmt.Sprint(err), "ran twice") {
		t.Errorf("got %v, want a job that ran twice", err)
	}
}

func checkCopyRecords(w *workspace, v variant) {
	old := "file://" + w.t.TempDir()
	bursts.do(func() {
		if !v.storesNames() {
			w.interlock("copy-records", "--second-url", old, "monthly").exits(exitUsage)
			return
		}
		w.interlock("run", "--url", old, "--once-per", "1d", "--scheduled", "2025-01-01", "monthly", "--", "true").exits(0)
		w.interlock("copy-records", "--second-url", old, "--wait", "1m", "monthly").exits(0).prints("copied")
		w.interlock("status", "monthly").exits(1).prints("2025-01-01T")
	})
}
