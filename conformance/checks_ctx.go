package conformance

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
)

var ctxChecks = []check{
	{
		Name: "ctx-is-obeyed", needs: network, phase: alone,
		Rule: "Every call returns soon after its ctx has ended, whatever the store does.",
		run:  ctxIsObeyed,
	},
	{
		Name: "close-is-bounded", needs: network,
		Rule: "Close returns within its time limit even if the store is silent, and its error says what it could not do.",
		run:  closeIsBounded,
	},
}

// ctxBound is how long after the end of its ctx a call may return. It allows for a busy
// machine.
const ctxBound = 500 * time.Millisecond

// obeysCtx makes each call with a ctx that ends soon, while the store is silent.
func obeysCtx(ctx context.Context, t *tester, what string, a *client, url string, silence, noise func()) error {
	held, contended := t.name(), t.name()
	long := lock.TTL(t.ttl(20 * time.Second))
	h := a.take(held, long)
	h2 := a.take(t.name(), long)
	other := t.open()
	theirs := other.take(contended, long)
	calls := []struct {
		name string
		call func(ctx context.Context) error
	}{
		{"TryAcquire of a free lock", func(ctx context.Context) error { _, err := a.TryAcquire(ctx, t.name(), long); return err }},
		{"Acquire of a free lock", func(ctx context.Context) error { _, err := a.Acquire(ctx, t.name(), long); return err }},
		{"Acquire of a held lock", func(ctx context.Context) error { _, err := a.Acquire(ctx, contended, long); return err }},
		{"Extend", func(ctx context.Context) error { return h.Extend(ctx, t.ttl(20*time.Second)) }},
		{"Release", h.Release},
		{"Do", func(ctx context.Context) error {
			return t.runner.subject.seam.do(ctx, a.Locker, t.name(), func(context.Context, *lock.Handle) error { return nil }, long)
		}},
		{"Open", func(ctx context.Context) error {
			l, err := t.runner.subject.Open(ctx, url)
			if err == nil { // it connects at the first use
				go l.Close()
				return context.DeadlineExceeded
			}
			return err
		}},
		{"Release with a ctx that has ended", func(context.Context) error {
			ended, cancel := context.WithDeadline(ctx, time.Now().Add(-time.Second))
			defer cancel()
			return h2.Release(ended)
		}},
	}
	silence()
	defer noise()
	for _, c := range calls {
		cctx, cancel := context.WithTimeout(ctx, 300*time.Millisecond)
		began := time.Now()
		err := t.await(c.name+", while "+what, 8*time.Second, t.start(func() error { return c.call(cctx) }))
		took := time.Since(began)
		cancel()
		if took > 300*time.Millisecond+ctxBound {
			return timingf("%s returned after %v with a ctx of 300ms, while %s (%w)", c.name, took, what, orNone(err))
		}
		if !errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, lock.ErrUnavailable) {
			return fmt.Errorf("%s gave %w while %s; want ctx's error or ErrUnavailable", c.name, orNone(err), what)
		}
		t.wantIsNot(c.name+", while "+what, err, lock.ErrLost)
	}
	noise()
	other.freeOnceUp(theirs)
	return nil
}

func ctxIsObeyed(ctx context.Context, t *tester) error {
	return t.all(2, func(i int) error {
		mode := []faultproxy.Mode{faultproxy.Blackhole, faultproxy.HoldReplies}[i]
		p := t.proxy()
		url, err := t.runner.viaURL(t.runner.server.URL, p.Addr())
		t.must(err)
		return obeysCtx(ctx, t, "the network is silent", t.openVia(p), url,
			func() { p.SetMode(mode) }, func() { p.SetMode(faultproxy.Pass) })
	})
}

func closeIsBounded(ctx context.Context, t *tester) error {
	p, name := t.proxy(), t.name()
	a := t.openVia(p)
	h := a.take(name, lock.TTL(t.ttl(20*time.Second)))
	p.SetMode(faultproxy.Blackhole)
	began := time.Now()
	err := t.await("Close while the network is silent", 9*time.Second, t.start(a.Close))
	if took := time.Since(began); took > 5*time.Second+soon {
		return timingf("Close took %v while the network was silent", took)
	}
	t.wantIs("Close, which could not free a lock", err, lock.ErrUnavailable)
	t.wantIs("Err after Close", h.Err(), lock.ErrClosed)
	return nil
}
