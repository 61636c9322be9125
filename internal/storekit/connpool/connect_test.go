package connpool

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/interlock-go/lock/internal/base/backoff"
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

func TestGet_AttemptsHangUntilAnOutageEnds_ConnectsSoonAfter(t *testing.T) {
	for name, c := range map[string]struct {
		size   int
		urgent bool
		want   time.Duration
	}{
		"ordinary":  {poolSize, false, retryAfter + 2*checkEvery},
		"full pool": {2, false, retryAfter + 2*checkEvery},
		"urgent":    {poolSize, true, retryAfter / 2},
	} {
		t.Run(name, func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				var serial atomic.Int64
				end := time.Now().Add(2100 * time.Millisecond)
				p := New(Config[int64]{
					Connect: func(ctx context.Context, _ bool) (int64, error) {
						n := serial.Add(1)
						if n > 1 && time.Now().Before(end) {
							<-ctx.Done()
						}
						return n, ctx.Err()
					},
					Close: func(int64) {},
					Size:  c.size, MaxIdle: c.size,
				})
				defer p.Close()
				first, err := p.Get(t.Context(), false)
				expect.OK(t, err)
				p.Drop(first)
				ctx, cancel := context.WithTimeout(t.Context(), 3500*time.Millisecond)
				defer cancel()
				_, err = p.Get(ctx, c.urgent)
				expect.OK(t, err)
				if took := time.Since(end); took > c.want {
					t.Errorf("Get returned %v after the outage, want %v", took, c.want)
				}
			})
		})
	}
}

// watched is a connection whose silence a Pool can see.
type watched struct{ asked atomic.Pointer[time.Time] }

func (c *watched) silence() time.Duration {
	if asked := c.asked.Load(); asked != nil {
		return time.Since(*asked)
	}
	return 0
}

func TestGet_ManyPoolsAndASlowServer_NoConnectionIsReplaced(t *testing.T) {
	const ms = time.Millisecond
	for name, s := range map[string]slowdown{
		"20 logins stall it for 3 s":       {login: 150 * ms, lasts: 15 * time.Second, longest: 4 * time.Second, logins: 60},
		"the first answer is already late": {login: 700 * ms, stall: 400 * ms, lasts: 15 * time.Second, longest: 15 * time.Second, logins: 60},
		"probes get no answer at first":    {login: 700 * ms, stall: 6 * time.Second, lasts: 15 * time.Second, longest: 20 * time.Second, logins: 60},
		"logins come before requests":      {login: 500 * ms, stall: 1500 * ms, acceptsFirst: true, lasts: 45 * time.Second, longest: 25 * time.Second, logins: 80},
		"and so do probes":                 {login: 700 * ms, stall: 600 * ms, acceptsFirst: true, lasts: 45 * time.Second, longest: 25 * time.Second, logins: 80},
	} {
		t.Run(name, func(t *testing.T) { virtualtime.Test(t, s.run) })
	}
}

// slowdown is a server that becomes 20 times slower while 20 Pools are busy.
type slowdown struct {
	login        time.Duration // of the slow server; a request takes it half a millisecond
	stall        time.Duration // before its first answer
	lasts        time.Duration // after the stall
	acceptsFirst bool          // like Redis 7, it reads no request while a new connection waits

	longest time.Duration // that a request may take
	logins  int64         // at most
}

func (s slowdown) run(t *testing.T) {
	const pools, few = 20, 4
	server := new(serialServer)
	acceptor := server
	if s.acceptsFirst {
		acceptor = new(serialServer)
	}
	var slow atomic.Bool
	var logins, longest atomic.Int64
	work := func(ctx context.Context, server *serialServer, d time.Duration) time.Duration {
		if !slow.Load() {
			d /= 20
		}
		if took := server.enqueue(d); backoff.Sleep(ctx, took) {
			return took
		}
		return 0
	}
	request := func(ctx context.Context) time.Duration {
		began := time.Now()
		for s.acceptsFirst && ctx.Err() == nil && acceptor.enqueue(0) > 0 {
			backoff.Sleep(ctx, acceptor.enqueue(0))
		}
		work(t.Context(), server, time.Millisecond/2)
		return time.Since(began)
	}
	var all []*Pool[*watched]
	for range pools {
		p := New(Config[*watched]{
			Connect: func(ctx context.Context, _ bool) (*watched, error) {
				logins.Add(1)
				work(ctx, acceptor, s.login)
				if s.acceptsFirst {
					request(ctx)
				}
				return new(watched), ctx.Err()
			},
			Costly:  func() bool { return true },
			Probe:   func(ctx context.Context) time.Duration { return work(ctx, acceptor, s.login/50) },
			Close:   func(*watched) {},
			AsGood:  func(_, _ *watched) bool { return true },
			Silence: (*watched).silence, Silent: func(*watched, bool) {},
			Size: poolSize, Few: few, MaxIdle: poolSize,
		})
		defer p.Close()
		c, err := p.Get(t.Context(), false)
		expect.OK(t, err)
		request(t.Context())
		p.Put(c)
		all = append(all, p)
	}
	slow.Store(true)
	logins.Store(0)
	acceptor.enqueue(s.stall)
	ctx, cancel := context.WithTimeout(t.Context(), s.stall+s.lasts)
	defer cancel()
	var callers sync.WaitGroup
	for i := range pools * 8 {
		p := all[i%pools]
		callers.Go(func() {
			for ctx.Err() == nil {
				c, err := p.Get(ctx, false)
				if err != nil {
					return
				}
				c.asked.Store(new(time.Now()))
				longest.Store(max(longest.Load(), int64(request(ctx))))
				c.asked.Store(nil)
				p.Put(c)
			}
		})
	}
	callers.Wait()
	if n, took := logins.Load(), time.Duration(longest.Load()); n > s.logins || took > s.longest {
		t.Errorf("%d logins, and a request took %v", n, took)
	}
	time.Sleep(time.Minute) // for the attempts to end
}
