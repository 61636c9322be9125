package postgres

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// The server's lock table has 400 entries, of which Lockers use half.
func TestDoAll_LockTableIsFull_WaitsOnlyIfTheCartCanFit(t *testing.T) {
	t.Parallel()
	url := own(t, "max_locks_per_transaction=10", "max_connections=40").URL()
	names := func(prefix string, n int) (names []string) {
		for i := range n {
			names = append(names, fmt.Sprint(prefix, i))
		}
		return names
	}
	l, err := lock.Fenced(openURL(t, url), lock.FencingVolatile)
	must(t, err)
	nothing := func(context.Context, map[string]lock.Token) error { return nil }

	err = l.DoAll(expect.Context(t), names("huge", 600), nothing)
	if !errors.Is(err, lock.ErrUnsupported) || errors.Is(err, lock.ErrUnavailable) || !strings.Contains(err.Error(), "room for 200: raise max_locks_per_transaction") {
		t.Fatalf("a cart that can never fit: %v", err)
	}

	other, err := lock.All(expect.Context(t), openURL(t, url), names("other", 150))
	must(t, err)
	if err := l.DoAll(expect.Context(t), names("large", 150), nothing, lock.MaxWait(5*quotaMaxAge)); !errors.Is(err, lock.ErrUnavailable) {
		t.Errorf("a cart that does not fit now: %v", err)
	}
	must(t, other.Release(t.Context()))
	must(t, l.DoAll(expect.Context(t), names("large", 150), nothing))
}
