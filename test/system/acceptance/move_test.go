//go:build unix

package acceptance

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/fence"
	"github.com/interlock-go/lock/test/internal/catalog"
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

// onBoth gives both entries the same stores.
func onBoth(urls storeURLs) hostConfig { return hostConfig{urls, urls} }

const movePage = "../../../docs/migrating.md"

// printedSteps returns the URLs before a move, and in each row of the manual's table.
func printedSteps(t *testing.T, from, to string) []storeURLs {
	steps, expand := []storeURLs{{first: from}}, strings.NewReplacer("`$OLD`", from, "`$NEW`", to, " ", "")
	for _, row := range regexp.MustCompile(`(?m)^\| \d\. .*\|(.*)\|(.*)\|$`).FindAllStringSubmatch(readFile(t, movePage), -1) {
		steps = append(steps, storeURLs{expand.Replace(row[1]), expand.Replace(row[2])})
	}
	if len(steps) != 4 {
		t.Fatalf("the manual has %d steps", len(steps)-1)
	}
	return steps
}

// rollout is three hosts. Each serves the inventory example, and starts two jobs with the command,
// all from one file. The hourly job has a new period after each restart. The yearly one succeeds only
// before the first move, so its record must be copied.
type rollout struct {
	*warehouse

	config  hostConfig // of the last finished step
	servers [3]*inventoryServer
	hours   int
}

func newRollout(t *testing.T, url string) *rollout {
	t.Helper()
	r := &rollout{warehouse: newWarehouse(t), config: onBoth(storeURLs{first: url})}
	r.env = append(slices.DeleteFunc(r.env, func(v string) bool { return v == "LOCK_URL=" }), "STORE_PASSWORD="+password)
	file := r.fileOf(r.config)
	for host := range r.servers {
		r.servers[host] = r.serve(file)
	}
	r.yearlyJob(0).exits(0)
	return r
}

// fileOf saves a config without its passwords.
func (r *rollout) fileOf(c hostConfig) string {
	return r.save(regexp.MustCompile(`:[^:/@]+@`).ReplaceAllLiteralString(c.locksFile(), ":${STORE_PASSWORD}@"))
}

func (r *rollout) job(host int, name, every string, scheduled time.Time) *process {
	return r.run(name+"@"+rfc3339(scheduled), beginJob+"sleep 0.1; "+endJob,
		"--config", r.servers[host].locksFile, "--locker", "reports", "--once-per", every, "--scheduled", rfc3339(scheduled), name)
}

func (r *rollout) hourlyJob(host int) *process {
	return r.job(host, "hourly", "1h", firstPeriod.Add(time.Duration(r.hours)*time.Hour))
}

func (r *rollout) yearlyJob(host int) *process {
	return r.job(host, "yearly", "CRON_TZ=UTC @yearly", firstPeriod)
}

// restart gives a host another config, while the others take orders.
func (r *rollout) restart(host int, file string) {
	r.servers[host].stop()
	r.servers[host] = r.serve(file)
}

// deploy restarts the first n hosts, one after the other. It waits for no semaphore, because the
// orders would use a processor meanwhile.
func (r *rollout) deploy(c hostConfig, n int) {
	file := r.fileOf(c)
	for host := range n {
		r.restart(host, file)
		succeed([]*process{r.hourlyJob(host), r.yearlyJob(host)}) // late, for periods that are done
		r.nextHour()
		for _, s := range r.servers {
			s.awaitOrders()
		}
	}
}

func (r *rollout) nextHour() {
	r.hours++
	for _, p := range []*process{r.hourlyJob(0), r.hourlyJob(1), r.hourlyJob(2)} {
		p.exits(0, exitHeld)
	}
}

// withDoctorsBase returns the URL of the new store.
func (w *workspace) withDoctorsBase(from, to string) string {
	advice := w.interlock("doctor", "--url", from, "--second-url", to).exits(0, 1).output()
	base := regexp.MustCompile(`second URL is (?:to be )?the new store, (?:as in a move back, )?set (token_base=\d+)`).FindStringSubmatch(advice)
	if base == nil {
		w.t.Fatalf("doctor names no base:\n%s", advice)
	}
	return catalog.WithQuery(to, base[1])
}

// move follows the manual. Each step first goes to as many hosts as each item of trials says, and is rolled back.
func (r *rollout) move(d *deployment, trials []int) {
	from, oldToken := r.config.stock.first, lock.Token(0)
	to := r.withDoctorsBase(from, d.FencedURL)
	for i, urls := range printedSteps(r.t, from, to)[1:] {
		next := onBoth(urls)
		if d.Name == "postgres" { // which keeps no records
			next.jobs = r.config.jobs
		}
		for _, hosts := range trials {
			r.deploy(next, hosts)
			r.deploy(r.config, hosts)
		}
		r.deploy(next, len(r.servers))
		r.config = next
		if n := r.refused.Load(); n > 0 {
			r.t.Fatalf("%d orders were refused in step %d to %s", n, i+1, d.Name)
		}
		if i == 0 {
			oldToken = lock.Token(r.number(`SELECT token FROM interlock_fence`))
		}
	}
	must(r.t, lock.Do(bounded(r.t), open(r.t, to), "sku:lamp", func(ctx context.Context, _ *lock.Handle) error {
		if err := fence.Postgres.Raise(ctx, r.db, "sku:lamp", oldToken); !errors.Is(err, fence.ErrStale) {
			r.t.Errorf("a token of the old store got %v, want ErrStale", err)
		}
		return nil
	}))
}

func (r *rollout) jobsRanOnce() error {
	return checkJournal(parseJournal(r.t, readFile(r.t, string(r.journal))), r.hours+2, 1) // with hour 0 and the year
}

func TestMove_RollingConfigEdits_NothingRefusedLostOrRepeated(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		route  string
		trials []int
	}{
		"short":  {"redis postgres+table", []int{1}},
		"circle": {"redis etcd postgres+table redlock redis", []int{1, 3}},
		"others": {"etcd zookeeper postgres", []int{1}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			route, all := strings.Fields(c.route), map[string]*deployment{}
			for _, store := range route {
				if all[store] == nil {
					all[store] = deploy(t, stores[store], catalog.Options{})
					all[store].AwaitQuarantine(t)
				}
			}
			r := newRollout(t, all[route[0]].FencedURL)
			for _, store := range route[1:] {
				r.move(all[store], c.trials)
				must(t, r.jobsRanOnce())
				t.Logf("on %s after %d orders and %d periods", store, r.accepted.Load(), r.hours+1)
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
	r.restart(0, r.fileOf(onBoth(other)))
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
