package redisconn

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
)

// burst sends many requests at once.
func burst(t *testing.T, p *Pool) {
	var callers sync.WaitGroup
	for range 64 {
		callers.Go(func() {
			if err := echo(t, p.Send, time.Minute, "burst"); err != nil {
				t.Error(err)
			}
		})
	}
	callers.Wait()
}

func TestSend_AllConnectionsAreDead_RepetitionSucceedsWithinASecond(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		s, p := newEchoPool(t, 8, false)
		burst(t, p)
		s.forgotten.Store(s.accepted.Load())
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		r := Command("echo", "again")
		r.Repeatable = true
		if p.Send(ctx, &r); !WasStale(r.Err()) {
			t.Fatalf("got %v, want the error of a stale connection", r.Err())
		}
		p.Send(ctx, &r)
		expect.OK(t, r.Err())
	})
}

func TestRefresh_ServerIsFullAfterABurst_ConnectionsAreGivenBack(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		s, p := newEchoPool(t, 8, false)
		burst(t, p)
		s.full.Store(true)
		during := p.conns.State().Open
		time.Sleep(spareFor + 2*recheckAfter)
		if after := p.conns.State().Open; during < 2 || after != 1 {
			t.Errorf("%d connections during the burst and %d after, want several and 1", during, after)
		}
	})
}
