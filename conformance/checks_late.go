package conformance

import (
	"context"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/conformance/faultproxy"
)

// maxRequests is how many requests of one Acquire lateRequest delays, each in its own round.
const maxRequests = 4

// lateRequest delays each request of an Acquire in turn: a store may read before it writes.
func lateRequest(_ context.Context, t *T) error {
	return t.eachKind(func(kind lock.Option) error {
		p, name := t.proxy(), t.name()
		a, b := t.openVia(p), t.open()
		opts := []lock.Option{lock.TTL(t.ttl(time.Minute)), kind}
		// giveUp reports whether Acquire needed more than the requests that pass.
		giveUp := func(pass int) bool {
			p.HoldRequestsAfter(pass)
			var h handle
			err := t.within(300*time.Millisecond, func(ctx context.Context) (err error) {
				h, err = a.acquire(ctx, name, opts...)
				return err
			})
			if err == nil && pass > 0 {
				p.SetMode(faultproxy.Pass)
				a.freeOnceUp(h)
				return false
			}
			t.wantIs("Acquire whose requests did not arrive", err, context.DeadlineExceeded)
			deliver := p.Overtake()
			defer deliver()
			if pass == 0 {
				b.mustBeFree(name, 4*soon, "the requests of an Acquire that gave up have not arrived")
			}
			t.pause(time.Second) // time for the client to free the lock if it has taken it
			deliver()
			t.pause(100 * time.Millisecond)
			b.mustBeFree(name, 4*soon, "the request of an Acquire that had given up came late")
			t.residue(name, 4*soon)
			return true
		}
		a.mustBeFree(name, opBound, "nobody has had it") // the client has connections, but no session for this TTL
		giveUp(0)
		for pass := range maxRequests {
			name = t.name()
			a.free(a.take(name, opts...)) // now it has that session too
			t.settled(p)
			if !giveUp(pass) {
				break
			}
		}
		return nil
	})
}
