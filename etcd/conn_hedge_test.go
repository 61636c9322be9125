package etcd

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/interlock-go/lock/internal/base/backoff"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
)

// hedgeAtOnce makes n requests at once, and returns how many were sent, with their copies.
func hedgeAtOnce(t *testing.T, n int, delay func(number int64) time.Duration) int64 {
	life, end := context.WithCancel(t.Context())
	st := &store{life: life, hedging: make(chan struct{}, maxHedged)}
	defer st.bg.Close()
	defer end()
	st.latency.observe(10 * time.Millisecond)
	var sent atomic.Int64
	var callers sync.WaitGroup
	for range n {
		callers.Go(func() {
			if _, err := hedge(life, st, new(hedgeState), func(ctx context.Context) (bool, error) {
				return backoff.Sleep(ctx, delay(sent.Add(1))), ctx.Err()
			}); err != nil {
				t.Error(err)
			}
		})
	}
	callers.Wait()
	return sent.Load()
}

func TestHedge_BusyServerGetsFewCopies(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		const requests = 100
		inOrder := func(number int64) time.Duration { return time.Second + time.Duration(number)*10*time.Millisecond }
		if sent := hedgeAtOnce(t, requests, inOrder); sent > 2*requests {
			t.Errorf("%d requests were sent %d times", requests, sent)
		}
	})
}

func TestHedge_FrozenMemberDelaysManyRequestsBriefly(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		began := time.Now()
		hedgeAtOnce(t, 100, func(number int64) time.Duration {
			if number%3 == 0 {
				return time.Hour
			}
			return 10 * time.Millisecond
		})
		if took := time.Since(began); took > 1500*time.Millisecond {
			t.Errorf("the last answer took %v", took)
		}
	})
}
