//go:build linux

package reconnect

import (
	"context"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/test/internal/catalog"
)

// On these stores a lock ends with its connection.
func TestStall_CallerThatGivesUpCostsNoOtherLock_Long(t *testing.T) {
	t.Parallel()
	for _, setup := range []string{"postgres", "mysql"} {
		t.Run(setup, func(t *testing.T) {
			t.Parallel()
			var proxy *faultproxy.Proxy
			d := catalog.Named(setup).Deploy(t, catalog.Options{Tuned: true, NoLogin: true, Route: func(addr string) string {
				proxy = listen(t, "127.0.0.1:0", addr)
				return proxy.Addr()
			}})
			l := open(t, d.Setup, d.URL)
			kept, err := l.Acquire(bounded(t), "kept")
			must(t, err)
			other, err := l.Acquire(bounded(t), "other")
			must(t, err)
			calls := []func(context.Context) error{
				kept.Confirm,
				func(ctx context.Context) error { _, err := l.TryAcquire(ctx, "tried"); return err },
				func(ctx context.Context) error { _, err := l.Acquire(ctx, "awaited"); return err },
				func(ctx context.Context) error { _, err := lock.Inspect(ctx, l, "kept"); return err },
				other.Release,
			}
			for i, call := range calls {
				resume := proxy.Overtake()
				proxy.SetMode(faultproxy.Refuse)
				ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
				if call(ctx) == nil {
					t.Errorf("call %d succeeded during the stall", i)
				}
				cancel()
				if i == len(calls)-1 {
					time.Sleep(7 * time.Second) // longer than any request's timeout
				}
				resume()
				expect.Within(t, timeout, "a confirmation or the loss", func() bool { return kept.Confirm(bounded(t)) == nil || kept.Err() != nil })
				must(t, kept.Err())
			}
		})
	}
}
