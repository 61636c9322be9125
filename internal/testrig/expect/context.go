package expect

import (
	"context"
	"testing"
	"time"
)

// Context returns a context for a call that waits for a lock, so that the call fails rather than
// hangs. It ends with the test, or after two minutes: a busy machine does not take that long.
// Get a new one for each call of a test that runs for minutes.
func Context(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	t.Cleanup(cancel)
	return ctx
}
