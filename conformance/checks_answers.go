package conformance

import (
	"context"
	"fmt"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
)

// Other checks lose the answer to the first request of a call. For a store that reads before it
// writes, that is only the read.
var answerChecks = []check{
	{
		Name: "lost-answer-of-write", needs: network, bound: manyCallsBound,
		Rule: "If the answer to a write that follows a read is lost, TryAcquire does not return ErrHeld, Acquire gets the lock that it has taken already, and neither leaves it behind.",
		run:  lostAnswerOfWrite,
	},
	{
		Name: "lost-answer-of-update", needs: []string{needNetwork, needRejoin}, bound: manyCallsBound,
		Rule: "If the answer to a write that follows a read is lost, Extend keeps the lock, Release frees it, and neither returns ErrLost.",
		run:  lostAnswerOfUpdate,
	},
}

// loseAnswer lets the first pass requests of call through p, and loses the answer to the next one.
// It reports whether there was a next one.
func (t *tester) loseAnswer(p *faultproxy.Proxy, pass int, call func()) (lost bool) {
	answered := t.settled(p) + int64(pass)
	p.HoldRequestsAfter(pass)
	calling := t.start(func() error { call(); return nil })
	returned := func() bool { return len(calling) > 0 }
	t.until("a call to return, or to send its next request", opBound, func() bool { return returned() || p.Requests() > answered })
	if lost = !returned(); lost {
		p.SetMode(faultproxy.DropReplies)
		t.pause(200 * time.Millisecond)
	}
	p.SetMode(faultproxy.Pass)
	if err := t.await("a call to return", 2*opBound, calling); err != nil {
		t.fail("with the answer to request %d of the call lost: %w", pass+1, err)
	}
	return lost
}

// eachLaterRequest runs rounds that lose the answer to a call's second request, to its third, and
// so on, until the call has no more.
func eachLaterRequest(round func(pass int) (lost bool)) {
	for pass := 1; pass < maxRequests; pass++ {
		if !round(pass) {
			return
		}
	}
}

func lostAnswerOfWrite(_ context.Context, t *tester) error {
	b, long := t.open(), lock.TTL(t.ttl(time.Minute))
	try := func(a *client, name string) {
		_, err := a.try(name, long)
		if err != nil {
			t.wantIsNot("TryAcquire of a free lock", err, lock.ErrHeld)
			t.wantIs("TryAcquire of a free lock", err, lock.ErrUnavailable)
		}
	}
	acquire := func(a *client, name string) { a.take(name, long) }
	return t.all(2, func(i int) error {
		usedBefore := i == 1 // a store may create a lock's first record, and update it later
		for _, call := range []func(*client, string){try, acquire} {
			eachLaterRequest(func(pass int) bool {
				p, name := t.proxy(), t.name()
				a := t.openVia(p)
				a.free(a.take(name, long)) // so that the client has its connections and its session
				if !usedBefore {
					name = t.name()
				}
				lost := t.loseAnswer(p, pass, func() { call(a, name) })
				_ = a.Close() // it frees the lock if the call got it
				b.mustBeFree(name, 4*soon, fmt.Sprintf("the only client that asked for it lost the answer to request %d, and has closed", pass+1))
				return lost
			})
		}
		return nil
	})
}

func lostAnswerOfUpdate(_ context.Context, t *tester) error {
	b, ttl := t.open(), t.ttl(time.Minute)
	calls := []func(*client, handle){
		func(a *client, h handle) { t.wantIsNot("Extend of a held lock", a.extend(h, ttl), lock.ErrLost) },
		func(a *client, h handle) { t.wantIsNot("Release of a held lock", a.release(h), lock.ErrLost) },
	}
	return t.all(len(calls), func(i int) error {
		eachLaterRequest(func(pass int) bool {
			p, name := t.proxy(), t.name()
			a := t.openVia(p)
			h := a.take(name, lock.TTL(ttl))
			lost := t.loseAnswer(p, pass, func() { calls[i](a, h) })
			a.freeOnceUp(h)
			b.mustBeFree(name, 4*soon, "its holder has released it")
			return lost
		})
		return nil
	})
}
