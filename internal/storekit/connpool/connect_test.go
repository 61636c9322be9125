package connpool

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
)

const (
	poolSize       = 20
	connectTimeout = 2 * time.Second
)

var errTimeout = errors.New("timeout")

// newPool returns a Pool whose attempts each take what connectTime returns, or time out.
func newPool(t *testing.T, connectTime func() time.Duration) *Pool[int64] {
	var serial atomic.Int64
	p := New(Config[int64]{
		Connect: func(context.Context, bool) (int64, error) {
			takes := connectTime()
			time.Sleep(min(takes, connectTimeout))
			if takes > connectTimeout {
				return 0, errTimeout
			}
			return serial.Add(1), nil
		},
		Close: func(int64) {},
		Size:  poolSize, MaxIdle: poolSize, Pause: 100 * time.Millisecond,
	})
	t.Cleanup(func() {
		p.Close()
		time.Sleep(2 * connectTimeout) // for the attempts to end
	})
	return p
}

// serialServer does one piece of work after another, even if its client has given up.
type serialServer struct {
	mu        sync.Mutex
	busyUntil time.Time
}

// enqueue returns when the work will be done.
func (s *serialServer) enqueue(work time.Duration) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	done := max(time.Until(s.busyUntil), 0) + work
	s.busyUntil = time.Now().Add(done)
	return done
}

func TestGet_HandshakesOverloadTheServer_ItRecovers(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		var server serialServer
		p := newPool(t, func() time.Duration { return server.enqueue(500 * time.Millisecond) })
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()
		var callers sync.WaitGroup
		for range 64 {
			callers.Go(func() {
				for ctx.Err() == nil {
					if c, err := p.Get(ctx, false); err == nil {
						time.Sleep(server.enqueue(10 * time.Millisecond))
						p.Put(c)
					}
				}
			})
		}
		<-ctx.Done()
		if backlog := server.enqueue(0); backlog > connectTimeout {
			t.Errorf("a request waits %v at the server", backlog)
		}
		callers.Wait()
	})
}

func TestGet_AnEarlierAttemptHangs_BeginsAnother(t *testing.T) {
	const quick = 10 * time.Millisecond
	for name, c := range map[string]struct {
		sinceTimeout time.Duration
		urgent       bool
		want         time.Duration
	}{
		"throttled":           {time.Second, false, slowAttempt + quick},
		"urgent":              {time.Second, true, quick},
		"no longer throttled": {throttleFor, false, quick},
	} {
		t.Run(name, func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				var attempts atomic.Int32
				p := newPool(t, func() time.Duration {
					if attempts.Add(1) <= 2 {
						return time.Hour
					}
					return quick
				})
				if _, err := p.Get(t.Context(), false); !errors.Is(err, errTimeout) {
					t.Fatalf("got %v, want a timeout", err)
				}
				time.Sleep(c.sinceTimeout)
				impatient, cancel := context.WithCancel(t.Context())
				cancel()
				if _, err := p.Get(impatient, false); !errors.Is(err, context.Canceled) {
					t.Fatalf("got %v, want the error of ctx", err)
				}
				time.Sleep(time.Nanosecond) // its attempt is the second
				began := time.Now()
				_, err := p.Get(t.Context(), c.urgent)
				expect.OK(t, err)
				if took := time.Since(began).Round(time.Millisecond); took != c.want {
					t.Errorf("Get took %v, want %v", took, c.want)
				}
			})
		})
	}
}
