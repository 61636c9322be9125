package transport

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/interlock-go/lock/internal/base/backoff"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
)

// hedger returns a Client that has only what hedge needs.
func hedger(life context.Context) *Client {
	return &Client{life: life, hedging: make(chan struct{}, maxHedged), senders: newSenders(life)}
}

// hedgeAtOnce makes n requests at once, and returns how many were sent, with their copies.
func hedgeAtOnce(t *testing.T, n int, delay func(number int64) time.Duration) int64 {
	life, end := context.WithCancel(t.Context())
	c := hedger(life)
	defer c.bg.Close()
	defer end()
	c.latency.observe(10 * time.Millisecond)
	var sent atomic.Int64
	var callers sync.WaitGroup
	for range n {
		callers.Go(func() {
			if _, err := c.hedge(life, new(Request), func(ctx context.Context) (bool, error) {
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

func TestRequest_FirstCopyEndsAfterTheCall(t *testing.T) {
	for name, test := range map[string]struct {
		err              error // of the first copy
		inFlight, unread bool
	}{
		"carried out": {unread: true},
		"refused":     {err: rpctypes.ErrLeaseNotFound},
		"timed out":   {err: context.DeadlineExceeded, inFlight: true},
	} {
		t.Run(name, func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				c, req := hedger(t.Context()), new(Request)
				_, err := c.hedge(t.Context(), req, func(context.Context) (bool, error) {
					if req.Copies() > 1 {
						return true, nil
					}
					time.Sleep(RequestTimeout)
					return true, test.err
				})
				if err != nil || req.Copies() != 2 || !req.InFlight() || req.Unread() {
					t.Errorf("after the call: %v, %d copies, in flight %t, unread %t", err, req.Copies(), req.InFlight(), req.Unread())
				}
				c.bg.Close()
				if req.InFlight() != test.inFlight || req.Unread() != test.unread {
					t.Errorf("in the end: in flight %t, unread %t", req.InFlight(), req.Unread())
				}
			})
		})
	}
}
