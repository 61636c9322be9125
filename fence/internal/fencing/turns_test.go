package fencing

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/interlock-go/lock"
)

func seconds(n int) time.Duration { return time.Duration(n) * time.Second }

func TestTakeTurn(t *testing.T) {
	// Times are in seconds. The calls arrive in order at time 0, and the idle timeout is 10.
	type call struct {
		mode           Mode
		pool           int
		token          lock.Token
		lasts, timeout int
		open           bool
		wantWait       int
	}
	for name, calls := range map[string][]call{
		"exclusive calls run in order": {{lasts: 6}, {mode: RaiseOnly, lasts: 6, wantWait: 6}, {wantWait: 12}},
		"shared calls run together but do not overtake": {
			{mode: Shared, lasts: 3}, {mode: Shared, lasts: 1}, {lasts: 1, wantWait: 3}, {mode: Shared, lasts: 1, wantWait: 4}, {mode: Shared, wantWait: 4},
		},
		"other pools and tokens do not wait":     {{lasts: 5}, {pool: 1}, {token: 1}},
		"a hung call's turn expires":             {{lasts: 99}, {lasts: 1, wantWait: 10}, {wantWait: 11}},
		"a timeout lets no conflicting call in":  {{lasts: 5}, {timeout: 1, wantWait: 1}, {wantWait: 5}},
		"a timeout lets later shared calls in":   {{mode: Shared, lasts: 5}, {timeout: 1, wantWait: 1}, {mode: Shared, wantWait: 1}},
		"a goroutine with an open check goes on": {{lasts: 20}, {open: true}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				table, start := Table{}.WithIdleTimeout(10*time.Second), time.Now()
				var wg sync.WaitGroup
				for i, c := range calls {
					wg.Go(func() {
						ctx, cancel := context.WithCancel(t.Context())
						defer cancel()
						if c.timeout > 0 {
							time.AfterFunc(seconds(c.timeout), cancel)
						}
						if c.open {
							table.NoteOpen("r", c.token)
						}
						leave, err := table.TakeTurn(ctx, c.pool, c.mode, "r", c.token)
						if waited := time.Since(start); waited != seconds(c.wantWait) || !errors.Is(err, ctx.Err()) {
							t.Errorf("call %d returned %v after %v, want %v after %d s", i, err, waited, ctx.Err(), c.wantWait)
						}
						if err == nil {
							time.Sleep(seconds(c.lasts))
							leave()
						}
					})
					synctest.Wait()
				}
				wg.Wait()
				if len(queues) != 0 {
					t.Errorf("queues remain: %v", queues)
				}
				for key := range maybeOpen.members.Range {
					t.Errorf("%v has not expired", key)
				}
			})
		})
	}
}
