package kubernetes

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/client-go/rest"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/base/backoff"
	"github.com/interlock-go/lock/internal/storekit/checkup"
	"github.com/interlock-go/lock/internal/storekit/errclass"
	"github.com/interlock-go/lock/internal/stores/lease"
)

var _ checkup.Patient = (*store)(nil)

// probeKey is the key of no lock, since it has no prefix.
const probeKey = "interlock-probe"

// checkServer reads a Lease. Without a reply, or after a 5xx, it tries again on a new
// connection, which may reach another of the usual three API servers.
func (l *leases) checkServer(ctx context.Context) error {
	request := l.request(http.MethodGet, l.namespace).Name(leaseName(probeKey))
	for range 2 {
		limited, cancel := context.WithTimeout(ctx, connectTimeout)
		header, err := l.sendOnce(limited, request, nil)
		cancel()
		if isMissingLease(err) && header.Get("Date") != "" {
			return nil
		}
		throttled := apierrors.IsTooManyRequests(err)
		if header != nil && statusCode(err)/100 != 5 && !throttled {
			break // a refusal may come from a server that is starting, which l.do finds out
		}
		pause := 100 * time.Millisecond
		if throttled {
			pause = retryAfter(header)
		} else {
			l.disconnect()
		}
		if !backoff.Sleep(ctx, pause) {
			return errclass.Classify(l.explain(err, "get"), l.isSetupMistake)
		}
	}
	date, err := l.do(ctx, request, nil)
	switch {
	case err != nil && !isMissingLease(err):
		return errclass.Classify(l.explain(err, "get"), l.isSetupMistake)
	case date.IsZero():
		return errNoDate
	}
	return nil
}

// checkRights tries each verb, one at a time, since a busy server limits a client's concurrent
// requests. Writes are dry runs, which still pass admission and quotas.
func (l *leases) checkRights(ctx context.Context) error {
	if err := l.checkServer(ctx); err != nil {
		return err
	}
	probe := newLease(&lease.Change{Key: probeKey, KeepUntil: time.Now()})
	for _, p := range []struct {
		verb    string
		request *rest.Request
	}{
		{"create", l.request(http.MethodPost, l.namespace).Param("dryRun", "All").Body(probe)},
		{"update", l.request(http.MethodPut, l.namespace).Name(probe.Name).Param("dryRun", "All").Body(probe)},
		{"delete", l.request(http.MethodDelete, l.namespace).Name(probe.Name).Param("dryRun", "All")},
		{"list", l.request(http.MethodGet, l.namespace).Param("fieldSelector", "metadata.name="+probe.Name)},
	} {
		// A full quota is no reason to refuse Open, since existing Leases still work.
		if _, err := l.do(ctx, p.request, nil); err != nil && !isMissingLease(err) && !isQuota(err) {
			return errclass.Classify(l.explain(err, p.verb), l.isSetupMistake)
		}
	}
	w, err := l.watch(ctx, probeKey, "0")
	if err == nil {
		w.Stop()
	} else if apierrors.IsTooManyRequests(err) { // as while the watch cache is starting; waiters then poll
		return nil
	}
	return errclass.Classify(l.explain(err, "watch"), l.isSetupMistake)
}

// maxSkew is the difference of clocks that doctor reports. The Date header has whole seconds.
const maxSkew = 2 * time.Second

// Checkup checks the cluster for "interlock doctor". It changes nothing.
func (s *store) Checkup(ctx context.Context) ([]checkup.Finding, error) {
	var all []checkup.Finding
	if err := s.leases.checkRights(ctx); errors.Is(err, lock.ErrRefused) {
		all = append(all, checkup.Finding{Grave: true, What: err.Error(), Why: "lock.Open rejects this URL", Mend: "apply the Role in docs/backends/kubernetes.md"})
	} else if err != nil {
		return nil, err
	}
	var skew time.Duration
	trip, err := checkup.Trip(func() error {
		sent := time.Now()
		clock, err := s.leases.Read(ctx, []string{probeKey})
		if err == nil {
			skew = max(skew, time.Until(clock[0].Now), sent.Sub(clock[0].Now)-time.Second)
		}
		return err
	})
	if skew > maxSkew {
		all = append(all, checkup.Finding{
			What: fmt.Sprintf("the API server's clock differs from this host's by %v", skew.Round(time.Second)),
			Why:  "if the API servers differ from each other too, a lock can expire early", Mend: "run NTP on the control plane",
		})
	}
	all = append(all, checkup.Unchecked("whether the clocks of all API servers agree", "a lock expires early by their difference, and only one server answers at a time",
		"check NTP on the control plane; grace=2s tolerates a difference of 2 s"))
	return append(all, checkup.Slow(trip, lock.DefaultTTL)...), err
}
