//go:build unix

package acceptance

import (
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/test/internal/catalog"
)

// printedExit matches the manual's steps, which the test below takes.
var printedExit = regexp.MustCompile("(?m)^1. ..Keep the dead store down.*\n2. Wait for the longest TTL.*\n3. Choose .* from the table.\n4. Deploy it as `url`, without `second_url`.*\n\n")

func TestMove_StoreDies_OrdersResumeAfterThePrintedSteps(t *testing.T) {
	t.Parallel()
	if !printedExit.MatchString(readFile(t, movePage)) {
		t.Fatal("the manual has other steps than this test")
	}
	for _, c := range []struct {
		dead string
		step int // of the canary
		when string
	}{
		{"old", 0, "before step 1"},
		{"old", 1, "from step 1 on"},
		{"old", 2, "from step 1 on"},
		{"old", 3, "from step 1 on"},
		{"new", 1, "before step 2 has begun"},
		{"new", 2, "from step 2 on"},
	} {
		t.Run(fmt.Sprint(c.dead, "-in-step-", c.step), func(t *testing.T) { // one at a time: the orders use a processor
			const ttl = 10 * time.Second
			both := map[string]*deployment{"old": deploy(t, stores["redis"], catalog.Options{}), "new": deploy(t, stores["etcd"], catalog.Options{})}
			from, to := catalog.WithQuery(both["old"].FencedURL, "ttl="+ttl.String()), catalog.WithQuery(both["new"].FencedURL, "ttl="+ttl.String())
			r := newRollout(t, from)
			if c.step > 0 {
				to = r.withDoctorsBase(from, to)
			}
			steps := printedSteps(t, from, to)
			for step := 1; step < c.step; step++ {
				r.deploy(onBoth(steps[step]), len(r.servers))
			}
			r.deploy(onBoth(steps[c.step]), 1)

			r.outage.Store(true)
			must(t, both[c.dead].Servers[0].Kill())
			r.interlock("doctor", "--url", from, "--second-url", to).exits(exitUnavailable).prints("migrating.md#leave-a-dead-store")
			time.Sleep(ttl)
			file := r.fileOf(onBoth(storeURLs{first: r.printedURL(c.dead, c.when, from, to)}))
			for host := range r.servers {
				r.leaveDeadStore(host, both[c.dead], file)
			}
			r.outage.Store(false)

			must(t, both[c.dead].Servers[0].Restart())
			r.nextHour()
			for _, s := range r.servers {
				s.awaitOrders()
				s.stop()
			}
			must(t, r.jobsRanOnce())
			r.auditOutage()
		})
	}
}

// printedURL follows the manual's table.
func (r *rollout) printedURL(dead, when, from, to string) string {
	row := regexp.MustCompile(`\| ` + dead + ` \| ` + when + " \\| `(.*)`(.*)").FindStringSubmatch(readFile(r.t, movePage))
	if row == nil {
		r.t.Fatalf("the manual has no row for the %s store %s", dead, when)
	}
	url := strings.NewReplacer("$OLD", from, "$NEW", to).Replace(row[1])
	if !strings.Contains(row[2], "production.md#raise-the-token-base") {
		return url
	}
	query := regexp.MustCompile(`SELECT .* FROM interlock_fence`).FindString(readFile(r.t, "../../../docs/production.md"))
	return catalog.WithQuery(url, fmt.Sprint("token_base=", r.number(query)))
}

// leaveDeadStore gives a host the file. Until then it must report the outage, or else take orders.
func (r *rollout) leaveDeadStore(host int, dead *deployment, file string) {
	s := r.servers[host]
	if !strings.Contains(readFile(r.t, s.locksFile), dead.Name+"://") {
		s.awaitOrders()
		r.restart(host, file)
		return
	}
	if status, text := s.request(http.MethodGet, "/report/lamp"); status != http.StatusServiceUnavailable || !strings.Contains(text, lock.ErrUnavailable.Error()) {
		r.t.Errorf("host %d does not report the outage: status %d: %s", host, status, text)
	}
	s.signal(syscall.SIGKILL) // its order would wait for a minute
	s.stopOrders()
	r.servers[host] = r.serve(file)
	r.servers[host].awaitOrders()
}

// auditOutage is audit for orders of which some have failed at any point.
func (w *warehouse) auditOutage() {
	accepted, failed, refused, stale := w.accepted.Load(), w.failed.Load(), w.refused.Load(), w.staleWrites()
	reserved, sold := w.number(`SELECT count(*) FROM reservations`), initialStock-w.number(`SELECT available FROM stock`)
	w.t.Logf("orders: %d accepted, %d failed, %d refused as stale; %d reservations, %d lamps sold, %d stale writes", accepted, failed, refused, reserved, sold, stale)
	if reserved != sold || reserved < accepted || reserved > accepted+failed || refused+stale > 0 {
		w.t.Error("an order was lost, refused or stale")
	}
}
