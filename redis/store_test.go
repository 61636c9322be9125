package redis

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/stores/redisconn"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func TestTakeRenewFree(t *testing.T) {
	srv := startServer(t)
	ctx, s, admin := t.Context(), openStore(t, srv.url("")), srv.admin()
	c := s.claim("sku:42")
	c.TTL = 20 * time.Second
	must(t, c.Take(ctx))
	if v := admin.Get(ctx, "interlock:{sku:42}").Val(); v != c.ID+" 0-20000 owner of sku:42" || c.Token != 0 {
		t.Errorf("the lock's key holds %q, token %d", v, c.Token)
	}
	if err := c.Take(ctx); err != nil {
		t.Errorf("taken again: %v", err)
	}
	for range 2 { // the second time the store expects it
		other := s.claim("sku:42")
		if err := other.Take(ctx); other.State != driver.Held || other.Holder != c.Owner || other.Left < c.TTL/2 || other.Left > c.TTL {
			t.Errorf("another's: %+v, %v", other.Answer, err)
		}
	}
	c.TTL = time.Minute
	must(t, c.Renew(ctx))
	if left := admin.PTTL(ctx, "interlock:{sku:42}").Val(); left < 55*time.Second {
		t.Errorf("%v left after Renew of a minute", left)
	}
	must(t, c.Free(ctx))
	if err := c.Free(ctx); !errors.Is(err, driver.ErrTaken) {
		t.Errorf("freed again: %v", err)
	}
	if err := c.Renew(ctx); !errors.Is(err, driver.ErrTaken) {
		t.Errorf("renewed once freed: %v", err)
	}
	if left := residue(t, admin, "*"); len(left) > 0 {
		t.Errorf("left at the server: %q", left)
	}
}

// Requests may arrive late, and after younger ones.
func TestNothingLateCutsALock(t *testing.T) {
	srv := startServer(t)
	admin := srv.admin()
	for _, params := range []string{"", "?fencing=counter"} {
		s := openStore(t, srv.url(params))
		c := s.claim("late" + params)
		c.TTL = 20 * time.Second
		must(t, c.Take(t.Context()))
		token := c.Token
		c.TTL = time.Minute
		must(t, c.Renew(t.Context()))
		c.TTL = time.Second
		must(t, c.Renew(t.Context()))
		must(t, c.Take(t.Context()))
		if c.Token != token {
			t.Errorf("token %d, then %d for the same claim", token, c.Token)
		}
		if left := admin.PTTL(t.Context(), s.entry(c).keys.Lock).Val(); left < 55*time.Second {
			t.Errorf("%q: %v left of a minute after requests for 1s", params, left)
		}
	}
}

func TestHandOff(t *testing.T) {
	srv := startServer(t)
	ctx, admin := t.Context(), srv.admin()
	first, second, third := openStore(t, srv.url("")), openStore(t, srv.url("")), openStore(t, srv.url(""))
	c1, c2, c3 := first.lock(t, "n"), second.enqueue(t, "n"), third.enqueue(t, "n")
	if err := c2.Take(ctx); c2.State != driver.Queued { // it keeps its place
		t.Fatal(err)
	}
	released, offer := time.Now(), offerTTL(&c2.Claim.Claim)
	must(t, c1.Free(ctx))
	if left := admin.PTTL(ctx, "interlock:{n}").Val(); left > offer || left < offer-time.Since(released)-5*time.Millisecond {
		t.Errorf("the offer has %v left", left)
	}
	c2.takeOver(t)
	if left := admin.PTTL(ctx, "interlock:{n}").Val(); left < 55*time.Second {
		t.Errorf("the lock has %v left once taken", left)
	}
	// The third gives up; nobody is left.
	if err := c3.Free(ctx); !errors.Is(err, driver.ErrTaken) {
		t.Errorf("a claim that was queued, freed: %v", err)
	}
	must(t, c2.Free(ctx))
	if left := residue(t, admin, "*"); len(left) > 0 {
		t.Errorf("left at the server: %q", left)
	}
	for _, s := range []*store{first, second, third} {
		if _, n := s.conn.Sub.State(); n != 0 {
			t.Errorf("%d waiters still noted", n)
		}
	}
}

func TestGivenUpOfferIsPassedOn(t *testing.T) {
	srv := startServer(t)
	c1 := openStore(t, srv.url("")).lock(t, "n")
	c2, c3 := openStore(t, srv.url("")).enqueue(t, "n"), openStore(t, srv.url("")).enqueue(t, "n")
	must(t, c1.Free(t.Context()))
	must(t, c2.Free(t.Context())) // it has the offer
	c3.takeOver(t)
}

func TestDeadWaiterCostsNothing(t *testing.T) {
	srv := startServer(t)
	dead := openStore(t, srv.url(""))
	c1 := openStore(t, srv.url("")).lock(t, "n")
	dead.enqueue(t, "n")
	c3 := openStore(t, srv.url("")).enqueue(t, "n")
	dead.conn.Sub.Close() // as a kill does
	admin, channel := srv.admin(), dead.channels+dead.conn.Sub.Name
	within(t, 10*time.Second, "the server to notice", func() bool { return admin.PubSubNumSub(t.Context(), channel).Val()[channel] == 0 })
	must(t, c1.Free(t.Context()))
	c3.takeOver(t)
}

func TestQueueEntryHasADeadline(t *testing.T) {
	srv := startServer(t)
	ctx, admin := t.Context(), srv.admin()
	c1 := openStore(t, srv.url("")).lock(t, "n")
	c2, c3 := openStore(t, srv.url("")).enqueue(t, "n"), openStore(t, srv.url("")).enqueue(t, "n")
	if ttl := admin.PTTL(ctx, "interlock:{n}:queue").Val(); ttl <= 0 || ttl > redisconn.QueueLife {
		t.Errorf("the queue's key has %v left", ttl)
	}
	entry := admin.HGet(ctx, "interlock:{n}:queue:waiters", c2.ID).Val()
	admin.HSet(ctx, "interlock:{n}:queue:waiters", c2.ID, "1000"+entry[13:]) // long ago
	must(t, c1.Free(ctx))
	c3.takeOver(t)
	if err := c2.Take(ctx); c2.State != driver.Queued {
		t.Errorf("a waiter past its deadline: %v", err)
	}
}

func TestFreeDoesNotTouchAnothers(t *testing.T) {
	srv := startServer(t)
	ctx, s, admin := t.Context(), openStore(t, srv.url("")), srv.admin()
	c1 := s.lock(t, "n")
	admin.Del(ctx, "interlock:{n}")
	s.lock(t, "n")
	if err := c1.Free(ctx); !errors.Is(err, driver.ErrTaken) {
		t.Errorf("a stolen lock, freed: %v", err)
	}
	if admin.Exists(ctx, "interlock:{n}").Val() != 1 {
		t.Error("the next holder's lock is gone")
	}
}

func TestForeignKeys(t *testing.T) {
	srv := startServer(t)
	ctx, s, admin := t.Context(), openStore(t, srv.url("")), srv.admin()
	admin.Set(ctx, "interlock:{bare}", "a value that nobody gave a TTL", 0)
	c := s.enqueue(t, "bare")
	if c.Left != 0 || c.Again < 100*time.Millisecond {
		t.Errorf("a key without TTL: %+v", c.Answer)
	}
	admin.RPush(ctx, "interlock:{list}", "x")
	for _, others := range []int{0, 1, driver.Any} {
		c = s.claim("list")
		c.Others = others
		if err := c.Take(ctx); err == nil || errors.Is(err, driver.ErrUnavailable) || errors.Is(err, expect.ErrHeld) {
			t.Errorf("a key of another type, with %d others: %v", others, err)
		} else {
			t.Log(err)
		}
		if err := c.Free(ctx); !errors.Is(err, driver.ErrTaken) {
			t.Errorf("and its clean-up does not end: %v", err)
		}
	}
}

// What claims of one call ask for has nothing to do with each other.
func TestManyClaimsInACall(t *testing.T) {
	srv := startServer(t)
	ctx, s, admin := t.Context(), openStore(t, srv.url("")), srv.admin()
	held := s.lock(t, "held")
	var holders []claim
	for _, name := range []string{"a", "b", "c", "d", "e"} {
		holders = append(holders, s.lock(t, name))
	}
	admin.Del(ctx, "interlock:{c}")
	admin.Del(ctx, "interlock:{d}")
	admin.RPush(ctx, "interlock:{d}", "x")
	admin.ScriptFlush(ctx)
	for i, r := range renewAll(ctx, s, holders) {
		if gone := i == 2 || i == 3; gone != (r.State == driver.Gone) || gone != errors.Is(r.Err, driver.ErrTaken) || !gone && r.State != driver.Granted {
			t.Errorf("%s renewed: %+v", r.Name, r.Answer)
		}
	}
	if left := admin.PTTL(ctx, "interlock:{e}").Val(); left < 55*time.Second {
		t.Errorf("%v left", left)
	}

	call := []*driver.Claim{&s.claim("new").Claim.Claim, &s.claim("held").Claim.Claim, &s.claim("d").Claim.Claim}
	for _, c := range []claim{holders[0], holders[2], holders[4]} {
		c.Op, c.Answer = driver.Free, driver.Answer{}
		call = append(call, &c.Claim.Claim)
	}
	s.Do(ctx, call)
	var states []driver.State
	for _, c := range call {
		states = append(states, c.State)
	}
	if want := []driver.State{driver.Granted, driver.Held, driver.Unknown, driver.Gone, driver.Gone, driver.Gone}; !slices.Equal(states, want) {
		t.Errorf("states %v, want %v", states, want)
	}
	if call[1].Holder != held.Owner || call[2].Err == nil || call[3].Err != nil || !errors.Is(call[4].Err, driver.ErrTaken) || call[5].Err != nil {
		t.Errorf("%+v", call)
	}
}

// Claim IDs begin with the time, so two of them may differ only at the end.
func TestDo_SuccessorHasASimilarID_FormerHolderCannotUseItsLock(t *testing.T) {
	srv := startServer(t)
	ctx, s, admin := expect.Context(t), openStore(t, srv.url("")), srv.admin()
	for _, others := range [][2]int{{0, 0}, {1, 0}, {0, 1}, {1, 1}} {
		name := fmt.Sprint("others ", others)
		former, successor := s.claim(name), s.claim(name)
		former.Others, successor.Others = others[0], others[1]
		successor.ID = former.ID[:len(former.ID)-1] + "0"
		must(t, former.Take(ctx))
		must(t, admin.Del(ctx, s.entry(former).keys.Lock).Err())
		must(t, successor.Take(ctx))
		if err := former.Renew(ctx); !errors.Is(err, driver.ErrTaken) {
			t.Errorf("%s: Renew returned %v, want ErrTaken", name, err)
		}
		if slices.Contains(others[:], 0) && former.Take(ctx) == nil {
			t.Errorf("%s: a repeated Take got the successor's lock", name)
		}
		former.free(t)
		if err := successor.Renew(ctx); err != nil {
			t.Errorf("%s: the successor's lock: %v", name, err)
		}
	}
}
