package redlock

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

const ttl = 4 * time.Second

// A server that may have forgotten a lock has no vote for as long as one
// can live. Without that rule (quarantine=off) the same steps give two holders.
func TestForgetfulServerHasNoVote(t *testing.T) {
	t.Parallel()
	ss := start(t, 3, testserver.RedisOptions{})
	ps, via := proxies(t, ss.addrs())
	forget := map[string]func(*testing.T, *testserver.Redis){
		"restarted": func(t *testing.T, s *testserver.Redis) { must(t, s.Kill()); must(t, s.Restart()) },
		"emptied":   func(t *testing.T, s *testserver.Redis) { must(t, admin(t, s.Addr()).FlushAll(t.Context()).Err()) },
	}
	for what, lose := range forget {
		for _, quarantine := range []string{"on", "off"} {
			t.Run(what+", "+quarantine, func(t *testing.T) {
				params := "max_ttl=4s&quarantine=" + quarantine
				a := open1(t, urlOf(via, params), lock.TTL(4*time.Second))
				b := open1(t, urlOf(ss.addrs(), params), lock.TTL(4*time.Second))
				// All vote by now, b knows it, and a has no third server.
				h, err := b.Acquire(expect.Context(t), "warm")
				must(t, err)
				must(t, h.Release(t.Context()))
				ps[2].SetMode(faultproxy.Refuse)
				ps[2].Cut()
				h, err = a.Acquire(expect.Context(t), "n")
				must(t, err)
				ps[1].SetMode(faultproxy.Refuse) // nor does it renew there, or take it anew
				ps[1].Cut()
				lose(t, ss[1])
				second, err := b.TryAcquire(t.Context(), "n")
				if err == nil {
					must(t, second.Release(t.Context()))
				}
				two := err == nil && h.Err() == nil
				if want := quarantine == "off"; two != want {
					t.Errorf("two holders: %v, want %v (%v)", two, want, err)
				}
				if err != nil && !errors.Is(err, lock.ErrHeld) && !strings.Contains(err.Error(), "no vote") {
					t.Errorf("the error does not say why: %v", err)
				}
				for _, p := range ps {
					p.SetMode(faultproxy.Pass)
				}
				_ = h.Release(t.Context())
				within(t, 15*time.Second, "the server has its vote again, and the name is free", func() bool {
					h, err := b.TryAcquire(t.Context(), "n")
					if err == nil {
						err = h.Release(t.Context())
					}
					return err == nil
				})
			})
		}
	}
}

// A machine's clock may be set right only after its start. Its data seem no older then.
func TestForgetfulServerWithASlowClockHasNoVote(t *testing.T) {
	t.Parallel()
	ss := start(t, 1, testserver.RedisOptions{FakeClock: true})
	must(t, ss[0].Jump(-time.Hour))
	open1(t, urlOf(ss.addrs(), "quarantine=off")) // the first who sees the server
	must(t, ss[0].Jump(0))
	l := open1(t, urlOf(ss.addrs(), ""))
	if _, err := l.TryAcquire(t.Context(), "n"); err == nil || !strings.Contains(err.Error(), "no vote") {
		t.Errorf("a server that was started a moment ago has a vote: %v", err)
	}
}

// A server that writes each change to disk forgets nothing, and votes at
// once after a restart.
func TestDurableServerVotesAtOnce(t *testing.T) {
	t.Parallel()
	ss := start(t, 1, testserver.RedisOptions{Args: []string{"--appendonly", "yes", "--appendfsync", "always"}})
	url := urlOf(ss.addrs(), "max_ttl=1m&quarantine=off")
	l := open1(t, url)
	h, err := l.Acquire(expect.Context(t), "n") // so that it has a mark
	must(t, err)
	must(t, h.Release(t.Context()))
	l = open1(t, strings.Replace(url, "=off", "=on", 1))
	mark := admin(t, ss[0].Addr()).Get(t.Context(), "interlock:~mark").Val()
	must(t, ss[0].Kill())
	must(t, ss[0].Restart())
	// The mark is old enough only if it kept its time.
	_, since, _ := strings.Cut(mark, " ")
	if _, err = l.TryAcquire(t.Context(), "n"); err == nil {
		t.Fatal("a mark of a moment ago was believed to be a minute old")
	}
	within(t, 5*time.Second, "the mark is of this run, and as old as before", func() bool {
		_, _ = l.TryAcquire(t.Context(), "n")
		run, age, _ := strings.Cut(admin(t, ss[0].Addr()).Get(t.Context(), "interlock:~mark").Val(), " ")
		return age == since && !strings.HasPrefix(mark, run)
	})
}

// What a server gives anew never lengthens validity, and one that had a
// break does not count.
func TestRefillCountsLater(t *testing.T) {
	t.Parallel()
	ss := start(t, 3, testserver.RedisOptions{})
	s := openStore(t, urlOf(ss.addrs(), "max_ttl=1m&quarantine=off"))
	steal := func(name string, ss servers) {
		for _, server := range ss {
			must(t, admin(t, server.Addr()).Del(t.Context(), "interlock:{"+name+"}").Err())
		}
	}
	// Two of three lose it: what is left is no majority, and what could be taken
	// anew at this moment must not count.
	c := expect.Take(t, s, "n")
	within(t, 5*time.Second, "all three have it", func() bool { return members(c) == 3 })
	steal("n", ss[:2])
	if err := c.Renew(t.Context()); !errors.Is(err, driver.ErrTaken) {
		t.Errorf("a renewal where two of three had lost it: %v", err)
	}

	c = expect.Take(t, s, "m")
	within(t, 5*time.Second, "all three have it", func() bool { return members(c) == 3 })
	steal("m", ss[:1])
	var renewed time.Time
	within(t, 10*time.Second, "the first has it again", func() bool {
		if time.Since(renewed) > 300*time.Millisecond { // one renewal may have its majority before the first says that it has nothing
			must(t, c.Renew(t.Context()))
			renewed = time.Now()
		}
		return admin(t, ss[0].Addr()).Exists(t.Context(), "interlock:{m}").Val() == 1 && members(c) == 3
	})
	steal("m", ss[1:2])
	must(t, c.Renew(t.Context())) // with the first and the third
	expect.Free(t, c)
}

// What must not vote is refused when the Locker is made.
func TestRefusedServers(t *testing.T) {
	t.Parallel()
	ss := start(t, 2, testserver.RedisOptions{})
	replica := testserver.NeedRedis(t, testserver.RedisOptions{ReplicaOf: ss[0]})
	member := testserver.NeedRedis(t, testserver.RedisOptions{Cluster: true})
	p, err := faultproxy.New(ss[0].Addr())
	must(t, err)
	t.Cleanup(p.Close)
	for what, c := range map[string]struct {
		addr, says string
		is         error
	}{
		"one server under two addresses": {p.Addr(), "one server", lock.ErrInvalid},
		"a replica":                      {replica.Addr(), "replica", lock.ErrUnsupported},
		"a Cluster's member":             {member.Addr(), "Cluster", lock.ErrUnsupported},
	} {
		l, err := lock.Open(t.Context(), urlOf([]string{ss[0].Addr(), ss[1].Addr(), c.addr}, "quarantine=off"))
		if err == nil {
			must(t, l.Close())
		}
		if !errors.Is(err, c.is) || !strings.Contains(err.Error(), c.says) || !strings.Contains(err.Error(), c.addr) && !errors.Is(c.is, lock.ErrInvalid) {
			t.Errorf("%s: %v", what, err)
		}
	}
}

// A replica that was made a master may lack locks, whatever the mark says that it has from its
// master. The same master after a restart has a vote again, though it remembers its replicas.
func TestFormerReplicaHasNoVoteAtFirst(t *testing.T) {
	t.Parallel()
	durable := testserver.RedisOptions{Args: []string{"--appendonly", "yes", "--appendfsync", "always"}}
	ss, ctx := start(t, 1, durable), t.Context()
	open1(t, urlOf(ss.addrs(), "")) // gives it a mark
	c := admin(t, ss[0].Addr())
	mark, _, _ := strings.Cut(c.Get(ctx, "interlock:~mark").Val(), " ")
	must(t, c.Set(ctx, "interlock:~mark", mark+" 1 durable", 0).Err()) // long ago
	durable.ReplicaOf = ss[0]
	replica := testserver.NeedRedis(t, durable)
	within(t, 10*time.Second, "the replica is in step", func() bool { return c.Wait(ctx, 1, 100*time.Millisecond).Val() == 1 })
	try := func(addr string) error {
		h, err := open1(t, urlOf([]string{addr}, "max_ttl=3s"), lock.TTL(3*time.Second)).TryAcquire(ctx, "n")
		if err == nil {
			err = h.Release(ctx)
		}
		return err
	}
	must(t, try(ss[0].Addr()))
	must(t, admin(t, replica.Addr()).ReplicaOf(ctx, "NO", "ONE").Err())
	if err := try(replica.Addr()); err == nil || !strings.Contains(err.Error(), "no vote") {
		t.Errorf("a replica of a moment ago: %v", err)
	}
	within(t, 10*time.Second, "it has a vote", func() bool { return try(replica.Addr()) == nil })

	master := start(t, 1, testserver.RedisOptions{})[0]
	testserver.NeedRedis(t, testserver.RedisOptions{ReplicaOf: master})
	c = admin(t, master.Addr())
	within(t, 10*time.Second, "its replica is in step", func() bool { return c.Wait(ctx, 1, 100*time.Millisecond).Val() == 1 })
	must(t, c.Save(ctx).Err())
	must(t, master.Kill())
	must(t, master.Restart())
	within(t, 10*time.Second, "the master has a vote", func() bool { return try(master.Addr()) == nil })
}

// A majority is one of all servers, also when only some were reached at
// the opening.
func TestMajorityIsOfAll(t *testing.T) {
	t.Parallel()
	ss := start(t, 5, testserver.RedisOptions{})
	ps, via := proxies(t, ss.addrs())
	for _, p := range ps[2:] {
		p.SetMode(faultproxy.Refuse)
	}
	a := open1(t, urlOf(via, "quarantine=off"), lock.TTL(ttl))
	b := open1(t, urlOf(ss.addrs(), "quarantine=off"), lock.TTL(ttl))
	if _, err := a.TryAcquire(t.Context(), "n"); !errors.Is(err, lock.ErrUnavailable) || !strings.Contains(err.Error(), "3 are needed") {
		t.Errorf("with two of five servers: %v", err)
	}
	h, err := b.Acquire(expect.Context(t), "n")
	must(t, err)
	must(t, h.Release(t.Context()))
	for _, p := range ps {
		p.SetMode(faultproxy.Pass)
	}
	h, err = a.Acquire(expect.Context(t), "n")
	must(t, err)
	must(t, h.Release(t.Context()))
}

// An attempt that fails leaves nothing, also on a server that was slow.
func TestFailedAttemptLeavesNothing(t *testing.T) {
	t.Parallel()
	ss := start(t, 3, testserver.RedisOptions{})
	ps, via := proxies(t, ss.addrs())
	for _, s := range ss[:2] {
		must(t, admin(t, s.Addr()).Set(t.Context(), "interlock:{n}", "another 0 another", time.Minute).Err())
	}
	l := open1(t, defaultURL(via)+"?quarantine=off", lock.TTL(time.Minute))
	for _, slow := range []bool{false, true} {
		if slow {
			ps[2].SetMode(faultproxy.Delay(600 * time.Millisecond)) // and as long back
		}
		if _, err := l.TryAcquire(t.Context(), "n"); !errors.Is(err, lock.ErrHeld) {
			t.Errorf("where two of three are another's: %v", err)
		}
		within(t, 15*time.Second, "the third has nothing of it", func() bool {
			left, err := residue(context.WithoutCancel(t.Context()), ss.addrs()[2:], "n")
			must(t, err)
			return len(left) == 0
		})
	}
}

// There is no token, and who needs one is told why.
func TestNoToken(t *testing.T) {
	ss := start(t, 1, testserver.RedisOptions{})
	l := open1(t, urlOf(ss.addrs(), "quarantine=off"))
	if _, err := lock.Fenced(l, lock.FencingVolatile); !errors.Is(err, lock.ErrNoToken) || !strings.Contains(err.Error(), "redlock") {
		t.Errorf("Fenced: %v", err)
	}
	h, err := l.Acquire(expect.Context(t), "n")
	must(t, err)
	if token, ok := h.Token(); ok || token != 0 {
		t.Errorf("Token: %d, %v", token, ok)
	}
	must(t, h.Release(t.Context()))
}

// Held locks are renewed many at a time: at least five for each command.
func TestRenewalsAreFew(t *testing.T) {
	t.Parallel()
	ss := start(t, 3, testserver.RedisOptions{})
	l := open1(t, urlOf(ss.addrs(), "quarantine=off"), lock.TTL(3*time.Second))
	const locks = 200
	var held []*lock.Handle
	for i := range locks {
		h, err := l.Acquire(expect.Context(t), fmt.Sprintf("n%d", i))
		must(t, err)
		held = append(held, h)
	}
	c := admin(t, ss[0].Addr())
	must(t, c.ConfigResetStat(t.Context()).Err())
	const seconds = 4
	time.Sleep(seconds * time.Second) // what is counted is what happens in that time
	calls := 0
	for line := range strings.Lines(c.Info(t.Context(), "commandstats").Val()) {
		for _, command := range []string{"cmdstat_evalsha:calls=", "cmdstat_eval:calls="} {
			if rest, ok := strings.CutPrefix(line, command); ok {
				var n int
				_, err := fmt.Sscanf(rest, "%d", &n)
				must(t, err)
				calls += n
			}
		}
	}
	// One for each lock and third of the TTL would be 800.
	t.Logf("%d commands in %d s for %d locks", calls, seconds, locks)
	if calls == 0 || calls > locks*seconds/5 {
		t.Errorf("%d commands in %d s for %d locks", calls, seconds, locks)
	}
	for _, h := range held {
		must(t, h.Err())
		must(t, h.Release(t.Context()))
	}
}

// After Break the holder learns why, and its Release frees the lock.
func TestBrokenLockIsFreedByItsHolder(t *testing.T) {
	ss := start(t, 3, testserver.RedisOptions{})
	l := open1(t, urlOf(ss.addrs(), "quarantine=off"), lock.TTL(12*time.Second))
	h, err := l.Acquire(expect.Context(t), "n")
	must(t, err)
	awaitEverywhere(t, ss)
	held, err := lock.Inspect(t.Context(), l, "n")
	must(t, err)
	must(t, lock.Break(t.Context(), l, held[0]))
	if err := h.Confirm(t.Context()); !errors.Is(err, driver.ErrRevoked) {
		t.Errorf("the holder is told: %v, want %v", err, driver.ErrRevoked)
	}
	_ = h.Release(t.Context()) // ErrLost
	next, err := l.TryAcquire(t.Context(), "n")
	must(t, err)
	must(t, next.Release(t.Context()))
}

func TestTrust_LateReplies_CountsFromSending(t *testing.T) {
	t.Parallel()
	ps, via := proxies(t, start(t, 3, testserver.RedisOptions{}).addrs())
	s := openStore(t, urlOf(via, "quarantine=off"))
	expect.TrustCountsFromSending(t, expect.NewClaim(s, "n"), func(d time.Duration) {
		for _, p := range ps {
			p.SetMode(faultproxy.Delay(d))
		}
	})
}

func TestDo_SeveralLocksInOneCall_EachHasItsOwnTTLAndAnswer(t *testing.T) {
	t.Parallel()
	ss, ctx := start(t, 1, testserver.RedisOptions{}), expect.Context(t)
	s, server := openStore(t, urlOf(ss.addrs(), "quarantine=off&max_ttl=24h")).(*store), admin(t, ss[0].Addr())
	claims := newTakes(s, 2)
	second, key := claims[1], s.keysOf(claims[1].Name).lock
	for _, op := range []driver.Op{driver.Take, driver.Renew} {
		claims[0].Op, second.Op = op, op
		second.TTL += time.Hour - time.Millisecond
		trust := time.Now().Add(second.TTL - s.Traits().Slack)
		s.Do(ctx, claims)
		must(t, second.Err)
		if left := server.PTTL(ctx, key).Val(); left < time.Until(trust) {
			t.Errorf("operation %d: the key expires in %v, want %v", op, left, second.TTL)
		}
	}
	must(t, server.Del(ctx, key).Err())
	s.Do(ctx, claims)
	if second.State != driver.Gone {
		t.Errorf("the renewal of a deleted lock: got %+v, want Gone", second.Answer)
	}
}
