package conformance

import (
	"context"
	"errors"
	"strings"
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

// ChildOf is Child as Run calls it.
func ChildOf(t *testing.T, s Subject) { childOf(t, s) }

// ChecksWithRemedy returns the names in remedies.
func ChecksWithRemedy() (names []string) {
	for _, r := range remedies {
		names = append(names, strings.Fields(r.checks)...)
	}
	return names
}

// Alone reports whether a check measures, and so has to run by itself.
func (c Check) Alone() bool { return c.phase == alone }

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
