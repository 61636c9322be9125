//go:build linux

package reconnect

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/test/internal/catalog"
)

const (
	defaultTTL = 30 * time.Second
	// resumeWithin is the 2 s that the manual promises, and a second for a busy machine.
	resumeWithin = 3 * time.Second
)

func TestOutage_DeadConnections_LocksSurviveAndGrantsResume_Long(t *testing.T) {
	forEachServerStore(t, false, testDeadConnections)
}

func TestOutage_DeadConnections_LocksSurviveAndGrantsResume_Extra(t *testing.T) {
	forEachServerStore(t, true, testDeadConnections)
}

// outage is the fault of one Locker, and what that Locker does meanwhile.
type outage struct {
	after, lasts time.Duration
	holds        bool          // a lock, from before the outage
	waits        bool          // an Acquire begins during the outage
	triesEvery   time.Duration // if not 0, calls of TryAcquire arrive by the clock
}

// Renewals are a third of the TTL apart, so the outages begin at all phases of that period.
func testDeadConnections(t *testing.T, s catalog.Setup) {
	const phases = 12
	roomForDeadConnections := map[string][]string{
		"postgres": {"max_connections=300"}, "postgres-table": {"max_connections=300"}, "mariadb-table": {"--max-connections=400"},
	}
	d := s.Deploy(t, catalog.Options{Settings: roomForDeadConnections[s.Name]})
	var outages []outage
	for i := range phases {
		o := outage{after: defaultTTL / 3 * time.Duration(i) / phases, holds: true, waits: i%3 == 1}
		o.lasts = defaultTTL/2 - time.Duration(100+i*70)*time.Millisecond
		if i%3 == 2 {
			o.triesEvery = 200 * time.Millisecond
		}
		outages = append(outages, o)
	}
	for _, lasts := range []time.Duration{6500 * time.Millisecond, 8 * time.Second, 10300 * time.Millisecond} { // longer than a request's timeout
		outages = append(outages, outage{lasts: lasts}, outage{lasts: lasts, waits: true}, outage{lasts: lasts, triesEvery: 200 * time.Millisecond})
	}
	clients := make([]*client, len(outages))
	for i := range clients { // before the outages, since Open keeps an S3 server busy
		clients[i] = newClient(t, d)
		must(t, try(t, clients[i]))
	}
	var all sync.WaitGroup
	defer all.Wait()
	for i, o := range outages {
		all.Go(func() { o.run(t, clients[i], s.Name == "postgres" || s.Name == "mysql") })
	}
}

// run checks a held lock, and the first grant after the outage. A lock that is its connection's
// session cannot survive, and must be reported lost before the server may free it.
func (o outage) run(t *testing.T, c *client, endsWithConnection bool) {
	ctx := bounded(t)
	var held *lock.Handle
	if o.holds {
		var err error
		if held, err = c.Acquire(ctx, fmt.Sprint("held", names.Add(1))); err != nil {
			t.Errorf("%+v: %v", o, err)
			return
		}
		time.Sleep(defaultTTL/6 + o.after) // the first renewal may come early
	}
	c.setMode(faultproxy.Dead)
	began := time.Now()
	granted := make(chan time.Time, 1)
	go func() { granted <- o.firstGrant(ctx, c) }()
	time.Sleep(o.lasts)
	c.setMode(faultproxy.Pass)
	took := (<-granted).Sub(began.Add(o.lasts))
	t.Logf("%+v: a grant after %v, %d connections in all", o, took.Round(10*time.Millisecond), c.accepted())
	if took > resumeWithin {
		t.Errorf("%+v: no grant for %v after the outage", o, took)
	}
	if held == nil {
		return
	}
	for held.Err() == nil && time.Until(held.Deadline()) <= time.Until(began.Add(defaultTTL)) {
		time.Sleep(50 * time.Millisecond) // until it is renewed or lost
	}
	if err := held.Err(); (err != nil) != endsWithConnection {
		t.Errorf("%+v: the lock's error is %v", o, err)
	}
}

// firstGrant returns the time of the first grant, or of the end of ctx.
func (o outage) firstGrant(ctx context.Context, c *client) time.Time {
	ctx, granted := context.WithCancel(ctx)
	defer granted()
	ask := func(acquire func(context.Context, string, ...lock.Option) (*lock.Handle, error)) {
		if h, err := acquire(ctx, fmt.Sprint("new", names.Add(1))); err == nil {
			granted()
			_ = h.Release(context.WithoutCancel(ctx))
		}
	}
	switch {
	case o.triesEvery > 0:
		for ; ctx.Err() == nil; time.Sleep(o.triesEvery) {
			go ask(c.TryAcquire)
		}
	case o.waits:
		time.Sleep(o.lasts / 2)
		go ask(c.Acquire)
	default:
		time.Sleep(o.lasts)
		go ask(c.Acquire)
	}
	<-ctx.Done()
	return time.Now()
}

func TestTryAcquire_IdleConnectionWasClosed_Succeeds(t *testing.T) {
	forEachServerStore(t, false, testIdleConnectionClosed)
}

func TestTryAcquire_IdleConnectionWasClosed_Succeeds_Extra(t *testing.T) {
	forEachServerStore(t, true, testIdleConnectionClosed)
}

func testIdleConnectionClosed(t *testing.T, s catalog.Setup) {
	d := s.Deploy(t, catalog.Options{})
	c := newClient(t, d)
	for how, closeAll := range map[string]func(*faultproxy.Proxy){
		"closed": (*faultproxy.Proxy).HangUp, "reset": (*faultproxy.Proxy).Cut, "closed unnoticed": (*faultproxy.Proxy).Forget,
	} {
		for _, pause := range []time.Duration{0, 0, time.Millisecond, 20 * time.Millisecond} {
			must(t, lock.Do(bounded(t), c, "warm", func(context.Context, *lock.Handle) error { return nil }))
			time.Sleep(100 * time.Millisecond)
			for _, p := range c.proxies {
				closeAll(p)
			}
			time.Sleep(pause)
			if err := try(t, c); err != nil {
				t.Errorf("%s %v ago: %v", how, pause, err)
			}
		}
	}
}
