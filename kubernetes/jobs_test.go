package kubernetes

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/feature/jobrun"
	"github.com/interlock-go/lock/internal/stores/lease"
	"github.com/interlock-go/lock/internal/testrig/golden"
)

var period = time.Date(2020, 1, 1, 0, 0, 0, 0, time.UTC)

func openStore(t *testing.T, url string) (*store, lock.Locker) {
	backend, err := lock.OpenBackend(bounded(t), url)
	must(t, err)
	l, err := lock.New(backend)
	must(t, err)
	t.Cleanup(func() { l.Close() })
	return backend.(*store), l
}

func TestSuccessKey_Documented(t *testing.T) {
	for _, row := range golden.Rows(t, "lease jobs") {
		if key := lease.SuccessKey("", golden.Name(t, row[0])); key != row[1] || leaseName(key) != row[2] {
			t.Errorf("%s has the key %s and the Lease %s", row[0], key, leaseName(key))
		}
	}
}

func TestRecordAndDetach_OverWriteBudget(t *testing.T) {
	t.Parallel()
	s, l := openStore(t, startMock(t).url(t, fixedToken))
	deploy, err := l.Acquire(bounded(t), "deploy", lock.Detachable())
	must(t, err)
	runJob(t, l, "job", func() { s.leases.budget.spend(2 * bytesPerMinute) })
	_, err = deploy.Detach(bounded(t), time.Hour)
	must(t, err)
	if last, err := jobrun.Last(bounded(t), l, "job"); err != nil || !last.Equal(period) || !s.leases.budget.isSpent() {
		t.Errorf("the record is %v: %v; the budget is spent: %v", last, err, s.leases.budget.isSpent())
	}
	if got := s.Namespace(); got != "shop/interlock/" {
		t.Errorf("the tickets of earlier versions do not match the namespace %q", got)
	}
}

func TestWatch_EndsOrIsForbidden(t *testing.T) {
	t.Parallel()
	m := startMock(t)
	s, _ := openStore(t, m.url(t, fixedToken))
	wantError(t, s.Watch(bounded(t), "name", func() {}), lock.ErrUnavailable, "ended")
	m.failWith(apierrors.NewForbidden(leaseResource, "", errors.New(`User "app" cannot watch resource "leases"`)))
	wantError(t, s.Watch(bounded(t), "name", func() { t.Error("changed was called without a watch") }), lock.ErrRefused, "create role interlock")
}

func (c cluster) records(t *testing.T) {
	s, l := openStore(t, c.url+"&prefix=records")
	name := strings.Repeat("\xff", 512)
	key := lease.SuccessKey("records", name)
	_, err := s.leases.Write(bounded(t), []lease.Change{{Key: key, Data: "yesterday", KeepUntil: time.UnixMilli(driver.MaxRecord)}})
	must(t, err)
	_, err = jobrun.Last(bounded(t), l, name)
	wantError(t, err, lock.ErrRefused, "interlock forget")
	for e, err := range lock.List(bounded(t), l, "") {
		t.Errorf("List yields %+v, %v", e, err)
	}
	must(t, jobrun.Remove(bounded(t), l, name))
	runJob(t, l, name, func() {})

	// This is what a sweep would delete in the year 9000.
	page, _, err := s.leases.page(bounded(t), labelPrefix+"="+prefixLabel(key)+","+labelKeepUntil+"<221845392000", "")
	must(t, err)
	if len(page.Items) == 1 && page.Items[0].Name != leaseName(key) {
		page.Items = nil // the removed record of the job's attempts
	}
	if last, err := jobrun.Last(bounded(t), l, name); len(page.Items) > 0 || !last.Equal(period) {
		t.Errorf("the record is %v (%v), and a sweep finds %v", last, err, page.Items)
	}
}

func (c cluster) watchHolders(t *testing.T) {
	s, l := openStore(t, c.url)
	ctx, cancel := context.WithCancel(bounded(t))
	defer cancel()
	calls, ended := make(chan struct{}, 100), make(chan error, 1)
	go func() { ended <- s.Watch(ctx, "watched", func() { calls <- struct{}{} }) }()
	next := func(what string) {
		select {
		case <-calls:
		case err := <-ended:
			t.Fatalf("waiting for %s: %v", what, err)
		}
	}
	next("the watch")
	h, err := l.Acquire(ctx, "watched")
	must(t, err)
	next("the holder")
	for range 5 {
		must(t, h.Confirm(ctx))
	}
	c.do(t, http.MethodDelete, pathOf("watched"), "")
	next("the deletion")
	_, err = openURL(t, c.url).Acquire(ctx, "watched")
	must(t, err)
	next("the next holder")
	if cancel(); !errors.Is(<-ended, context.Canceled) || len(calls) > 0 {
		t.Errorf("Watch did not end with its ctx, or reported %d renewals", len(calls))
	}
}

// runJob stands for once.Do. Importing package once would make this store's users download the cron parser.
func runJob(t *testing.T, l lock.Locker, name string, work func()) {
	t.Helper()
	warn := func(_ jobrun.Event, text string) { t.Log(text) }
	a, err := jobrun.Job{Locker: l, Name: name, Scheduled: period, Started: time.Now(), Wait: true, Warn: warn}.Begin(bounded(t))
	must(t, err)
	must(t, a.Run(bounded(t), func(context.Context) error { work(); return nil }))
}
