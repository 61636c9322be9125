// Package bench compares the stores at some URLs, for interlock bench and storetest.Compare. It opens
// their Lockers, runs package evaluate on them, and shows the results as text, JSON or a web page.
package bench

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/evaluate"
)

// Target is a store to measure.
type Target struct {
	URL      string
	Name     string // in the report; "" for that of its backend
	Position string // in errors; may be ""
}

// Opener is [lock.Open] with the caller's timeout and logging.
type Opener func(ctx context.Context, url string, opts ...lock.SetupOption) (lock.Locker, error)

// Measure opens a Locker and its peer on each target, and compares them. It sets the options that
// depend on those Lockers. It fails if a URL is wrong, or no store opens.
func Measure(ctx context.Context, targets []Target, o evaluate.Options, open Opener) (*Report, error) {
	all, closeAll, err := openTargets(ctx, targets, open)
	if err != nil {
		return nil, err
	}
	defer closeAll()
	report := new(Report)
	var names []string
	var failed []evaluate.Result
	lockers, urlOf := map[string]lock.Locker{}, map[string]string{}
	o.Peers, o.Servers = map[string]lock.Locker{}, map[string]string{}
	for i, s := range all {
		name := s.nameBeside(names)
		names = append(names, name)
		if s.sameAs != nil {
			report.twins = append(report.twins, twin{position: i, name: name, sameURLAs: names[slices.Index(all, s.sameAs)]})
			continue
		}
		if s.err == nil {
			lockers[name], o.Peers[name], urlOf[name] = s.locker, s.peer, s.URL
		} else {
			failed = append(failed, evaluate.Result{Name: name, Guarantees: lock.Guarantees{Backend: s.backend()}, Failed: s.err})
		}
		if server := ServerOf(s.URL); server != "" {
			o.Servers[name] = server
		}
	}
	o.Prefix = "bench/" + strings.ToLower(rand.Text()[:10]) + "/"
	o.Kill = func(ctx context.Context, locker, name string, ttl time.Duration) (func() error, error) {
		if lockers[locker].Guarantees().Backend == "memory" { // no other process sees its locks
			return nil, errors.ErrUnsupported
		}
		return startHolder(ctx, holderTask{URL: urlOf[locker], Name: name, TTL: ttl})
	}
	if report.Report, err = evaluate.Compare(ctx, lockers, o); err != nil {
		return nil, err
	}
	report.Results = append(report.Results, failed...)
	slices.SortFunc(report.Results, func(a, b evaluate.Result) int { return slices.Index(names, a.Name) - slices.Index(names, b.Name) })
	return report, nil
}

// Err returns the errors of the stores whose measurements have failed.
func (r *Report) Err() (err error) {
	for _, x := range r.Results {
		if x.Failed != nil {
			err = errors.Join(err, fmt.Errorf("%s: %w", x.Name, x.Failed))
		}
	}
	return err
}
