package conformance

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/interlock-go/lock"
)

// Handle exports handle.
type Handle = handle

// Seam exports seam.
type Seam struct {
	Locker      func(lock.Locker) lock.Locker
	Handle      func(*lock.Handle) Handle
	Do          func(context.Context, lock.Locker, string, func(context.Context, *lock.Handle) error, ...lock.Option) error
	FromContext func(context.Context) (*lock.Handle, bool)
}

// With returns the Subject with the seam.
func (s Subject) With(x Seam) Subject {
	s.seam = seam{locker: x.Locker, handle: x.Handle, do: x.Do, tryDo: x.Do, fromContext: x.FromContext}
	return s
}

// The types of Verify.
type (
	Options = runOptions
	Result  = result
)

// Checks returns all checks, in the order in which they run.
func Checks() []check { return checks }

// Verify runs the suite without a testing.T. It returns an error only if the suite
// could not run; failed checks are in the Result.
func Verify(ctx context.Context, s Subject, o Options) (*Result, error) {
	r, err := newRunner(s, o)
	if err != nil {
		return nil, err
	}
	if err := r.start(ctx); err != nil {
		return nil, err
	}
	for _, p := range []phase{together, alone, disturbing} {
		var running sync.WaitGroup
		for _, c := range checks {
			if c.phase != p || len(o.Only) > 0 && !slices.Contains(o.Only, c.Name) {
				continue
			}
			if reason := r.skip(c); reason != "" {
				r.record(outcome{Check: c, Skipped: reason})
				continue
			}
			if p == together {
				running.Go(func() { r.record(r.perform(ctx, c)) })
			} else {
				r.record(r.perform(ctx, c))
			}
		}
		running.Wait()
	}
	return &r.result, r.stop()
}

// Err returns the failures, each with the broken rule.
func (r *result) Err() error {
	var errs []error
	for _, o := range r.Outcomes {
		if o.Err != nil {
			errs = append(errs, o.failure())
		}
	}
	return errors.Join(errs...)
}

// ChildOf exports childOf.
func ChildOf(t any, s Subject) { childOf(t, s) }

// ChecksWithRemedy returns the names in remedies.
func ChecksWithRemedy() (names []string) {
	for _, r := range remedies {
		names = append(names, strings.Fields(r.checks)...)
	}
	return names
}

// Alone reports whether a check measures, and so has to run by itself.
func (c check) Alone() bool { return c.phase == alone }

// PerformWithin runs the check of that name by itself with another bound.
func PerformWithin(ctx context.Context, s Subject, name string, bound time.Duration) error {
	r, err := newRunner(s, Options{})
	if err != nil {
		return err
	}
	if err := r.start(ctx); err != nil {
		return err
	}
	for _, c := range checks {
		if c.Name == name {
			c.bound = bound
			return errors.Join(r.perform(ctx, c).Err, r.stop())
		}
	}
	return errors.New("no such check")
}

// MeasureStalls returns a function that tells the longest stall since a moment of the test.
func MeasureStalls(t *testing.T) func(since time.Time) time.Duration {
	m := new(stallMeter)
	m.start()
	t.Cleanup(m.stop)
	return m.since
}

// Excused reports whether a check that ends with err is run again on a machine that stood still.
func Excused(err error) bool {
	m := stallMeter{stalls: []stall{{time.Now().Add(time.Hour), time.Second}}}
	return m.excuses(err, time.Now())
}
