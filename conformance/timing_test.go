package conformance

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/interlock-go/lock"
)

func TestOnlyMarkedFailuresAreRetried(t *testing.T) {
	slow, final := timingf("too slow"), errors.New("any other wording")
	for _, c := range []struct {
		err   error
		retry bool
	}{
		{slow, true},
		{fmt.Errorf("in a step: %w", slow), true},
		{few([]error{slow, nil, slow, slow, slow}), true},
		{markTimeout(&lock.LostError{Cause: lock.CauseExpired}), true},
		{nil, false},
		{final, false},
		{context.DeadlineExceeded, false},
		{markTimeout(&lock.LostError{Cause: lock.CauseTaken}), false},
		{few([]error{slow, slow, slow, final}), false},
		{markTimeout(errors.Join(markTimeout(lock.ErrUnavailable), final)), false},
		{timingf("late, and %w", errTwo), false},
	} {
		if got := Excused(c.err); got != c.retry {
			t.Errorf("after a stall, %q is retried: %v, want %v", c.err, got, c.retry)
		}
		if new(stallMeter).excuses(c.err, time.Now()) {
			t.Errorf("%q is retried without a stall", c.err)
		}
	}
}
