package conformance

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/interlock-go/lock"
)

// timingError marks the failure of an assertion that something happens in time. A stalled
// machine can cause it. Every failure without this mark is final.
type timingError struct{ error }

func (e timingError) Unwrap() error { return e.error }

// timingf is fmt.Errorf for an upper bound on time that was exceeded.
func timingf(format string, args ...any) error { return timingError{fmt.Errorf(format, args...)} }

// markTimeout marks err as timing if an operation timed out, or if a holder saw its own
// TTL pass. It returns every other error as it is.
func markTimeout(err error) error {
	if _, ok := errors.AsType[timingError](err); ok {
		return err // perhaps joined with failures that are final
	}
	if lost, ok := errors.AsType[*lock.LostError](err); ok && lost.Cause == lock.CauseExpired ||
		errors.Is(err, context.DeadlineExceeded) || errors.Is(err, lock.ErrUnavailable) {
		return timingError{err}
	}
	return err
}

// isViolation reports whether err speaks of two holders or of a token that did not grow.
func isViolation(err error) bool { return errors.Is(err, errTwo) || errors.Is(err, errFalls) }

// onlyTiming reports whether every failure that err joins is marked as timing.
func onlyTiming(err error) bool {
	switch e := err.(type) { //nolint:errorlint // this walks the tree itself
	case timingError:
		return !isViolation(err)
	case interface{ Unwrap() error }:
		return onlyTiming(e.Unwrap())
	case interface{ Unwrap() []error }:
		return !slices.ContainsFunc(e.Unwrap(), func(err error) bool { return !onlyTiming(err) })
	}
	return false
}
