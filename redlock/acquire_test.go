package redlock

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/redlock/internal/voters"
)

func askOne(ctx context.Context, r *round, server int) {
	r.st.taking.Add(1)
	r.ask(ctx, server)
}

func TestAcquire_HalfOfTheServersInEachRound_IsNotGranted(t *testing.T) {
	t.Parallel()
	ss, ctx := start(t, 2, testserver.RedisOptions{}), expect.Context(t)
	s := openStore(t, urlOf(ss.addrs(), "quarantine=off")).(*store)
	claims := []*driver.Claim{&expect.NewClaim(s, "n").Claim}
	askOne(ctx, s.newRound(claims), 0)
	must(t, admin(t, ss[0].Addr()).Set(ctx, lockKey, "RIVAL 1-1 rival", time.Minute).Err())
	r := s.newRound(claims)
	askAll(t, r)
	r.close(ctx, claims, false)
	if claims[0].State == driver.Granted {
		t.Error("granted, although a rival holds one of the two servers")
	}
}

func TestTrust_FirstRequestIsAnsweredSecond_CountsFromIt(t *testing.T) {
	t.Parallel()
	ss, ctx := start(t, 3, testserver.RedisOptions{}), expect.Context(t)
	ps, via := proxies(t, ss.addrs())
	s, first := openStore(t, defaultURL(via)+"?quarantine=off&node_timeout=10s").(*store), admin(t, ss[0].Addr())
	askAll(t, s.newRound(newTakes(s, 1))) // makes the connections
	claims := []*driver.Claim{&expect.NewClaim(s, "n").Claim}
	r := s.newRound(claims)
	ps[0].SetMode(faultproxy.HoldReplies)
	var delayed sync.WaitGroup
	delayed.Go(func() { askOne(ctx, r, 0) })
	within(t, 10*time.Second, "the first server has the lock", func() bool { return first.Exists(ctx, lockKey).Val() == 1 })
	stored := driver.Now()
	askOne(ctx, r, 1)
	ps[0].SetMode(faultproxy.Pass)
	delayed.Wait()
	askOne(ctx, r, 2)
	r.close(ctx, claims, false)
	must(t, claims[0].Err)
	if late := claims[0].From.Sub(stored); late > 0 {
		t.Errorf("trust begins %v after the first server stored the lock", late)
	}
}

func TestAcquire_DeadlineAtTheServer_IsTheNodeTimeout(t *testing.T) {
	t.Parallel()
	ss, began := start(t, 1, testserver.RedisOptions{}), time.Now()
	s := openStore(t, urlOf(ss.addrs(), "quarantine=off")).(*store)
	_, sent, err := s.nodes[0].acquire(expect.Context(t), s.newRound(newTakes(s, 1)).operations, false)
	must(t, err)
	uncertainty := time.Since(began) + voters.ClockSlack // of our reading of the server's clock
	if left := time.Until(time.UnixMilli(sent.latest)); left > s.o.NodeTimeout+uncertainty {
		t.Errorf("the request is valid for another %v, want at most %v", left, s.o.NodeTimeout)
	}
}
