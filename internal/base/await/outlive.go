package await

import (
	"context"
	"time"

	"github.com/interlock-go/lock/internal/base/backoff"
)

// Outlive returns a Context with the values of caller, but without its deadline. When caller ends,
// policy runs on its own goroutine, and decides when to cancel that Context.
//
// Call finish when the request is over. It ends the Context, and does not wait for policy. Its
// first call reports whether policy was started.
func Outlive(caller context.Context, policy func(longer context.Context, cancel context.CancelFunc)) (_ context.Context, finish func() (outlived bool)) {
	longer, cancel := context.WithCancel(context.WithoutCancel(caller))
	stop := context.AfterFunc(caller, func() { policy(longer, cancel) })
	return longer, func() bool {
		defer cancel()
		return !stop()
	}
}

// OutliveDuring returns a Context that ends when caller has ended, and wait has then returned.
func OutliveDuring(caller context.Context, wait func(longer context.Context)) (context.Context, context.CancelFunc) {
	longer, finish := Outlive(caller, func(longer context.Context, cancel context.CancelFunc) {
		wait(longer)
		cancel()
	})
	return longer, func() { finish() }
}

// OutliveBy returns a Context that ends d after caller.
func OutliveBy(caller context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	return OutliveDuring(caller, func(longer context.Context) { backoff.Sleep(longer, d) })
}
