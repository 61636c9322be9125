package etcd

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/etcd/internal/transport"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/internal/testrig/golden"
)

// longTTL outlasts the stalls of a busy machine.
const longTTL = time.Minute

func take(t *testing.T, st *store, name string) *expect.Claim {
	t.Helper()
	c := expect.NewClaim(st, name)
	c.TTL = longTTL
	must(t, c.Take(t.Context()))
	return c
}

func tryDetach(ctx context.Context, st *store, c *expect.Claim, d time.Duration) driver.Answer {
	copied := c.Claim
	copied.TTL, copied.Answer = d, driver.Answer{}
	st.Detach(ctx, &copied)
	return copied.Answer
}

func detach(t *testing.T, st *store, c *expect.Claim, d time.Duration) *expect.Claim {
	t.Helper()
	if a := tryDetach(t.Context(), st, c, d); a.State != driver.Granted {
		t.Fatalf("Detach of %s: %+v", c.Name, a)
	}
	return c
}

func tryResume(ctx context.Context, st *store, of *expect.Claim, ttl time.Duration) *expect.Claim {
	c := expect.NewClaim(st, of.Name)
	c.ID, c.TTL = of.ID, ttl
	st.Resume(ctx, &c.Claim)
	return c
}

func resume(t *testing.T, st *store, of *expect.Claim, ttl time.Duration) *expect.Claim {
	t.Helper()
	c := tryResume(t.Context(), st, of, ttl)
	if c.State != driver.Granted || c.Token != of.Token {
		t.Fatalf("Resume of %s: %+v, want the token %d", c.Name, c.Answer, of.Token)
	}
	return c
}

// wantLease returns the lease of a lock's key, which must have been granted for about d.
func wantLease(t *testing.T, admin *clientv3.Client, name string, d time.Duration) clientv3.LeaseID {
	t.Helper()
	id := clientv3.LeaseID(firstKey(t, admin, name).Lease)
	res, err := admin.TimeToLive(t.Context(), id)
	must(t, err)
	if got := time.Duration(res.GrantedTTL) * time.Second; got > d || got < d-30*time.Second {
		t.Errorf("the lease of %s lasts %v, want %v", name, got, d)
	}
	return id
}

func awaitRevoked(t *testing.T, admin *clientv3.Client, id clientv3.LeaseID) {
	t.Helper()
	within(t, 30*time.Second, "the lease is revoked", func() bool {
		res, err := admin.TimeToLive(t.Context(), id)
		return err == nil && res.GrantedTTL == 0
	})
}

func puts(txn *pb.TxnRequest) bool {
	return len(txn.Success) > 0 && txn.Success[0].GetRequestPut() != nil
}

func TestDetach_OneServer(t *testing.T) {
	t.Parallel()
	e, ctx := own(t), t.Context()
	admin := clientOf(t, e.Addrs())
	st, other := storeOn(t, admin), storeOn(t, admin)

	// before returns a store, and a function that makes it call do before its next transaction
	// that matches.
	before := func(t *testing.T, match func(*pb.TxnRequest) bool) (*store, func(do func())) {
		var next atomic.Pointer[func()]
		return storeOn(t, clientOf(t, e.Addrs(), onTxn(func(txn *pb.TxnRequest) {
			if do := next.Load(); do != nil && match(txn) && next.CompareAndSwap(do, nil) {
				(*do)()
			}
		}))), func(do func()) { next.Store(&do) }
	}

	t.Run("Format", func(t *testing.T) {
		row := golden.Rows(t, "etcd detached")[0]
		c := expect.NewClaim(st, "sku:42")
		c.ID, c.Owner = row[0][len(row[0])-idLen:], "web-1:4711"
		must(t, c.Take(ctx))
		detach(t, st, c, time.Hour)
		kv := firstKey(t, admin, "sku:42")
		want := strings.NewReplacer("<term>", fmt.Sprint(st.client.Term()), "<lease>", hex(clientv3.LeaseID(kv.Lease)),
			"<ms>", fmt.Sprint(c.Data.(*claimState).granted.UnixMilli())).Replace(row[1])
		if string(kv.Key) != row[0] || string(kv.Value) != want || kv.CreateRevision != c.Token {
			t.Errorf("etcd has %v, docs/internals/format.md says %q, the token is %d", kv, row, c.Token)
		}
	})

	t.Run("MoreThanFourTTLsThenClose", func(t *testing.T) {
		st, err := storeOnClient(ctx, admin, Options{})
		must(t, err)
		for i := range maxTTLs + 1 {
			c := expect.NewClaim(st, fmt.Sprint("many", i))
			c.TTL = longTTL + time.Duration(i)*time.Second
			must(t, c.Take(ctx))
			resume(t, st, detach(t, st, c, time.Duration(i+1)*time.Hour), c.TTL)
		}
		must(t, st.Close())
		for i := range maxTTLs + 1 {
			wantLease(t, admin, fmt.Sprint("many", i), time.Duration(i+1)*time.Hour)
		}
	})

	t.Run("ShortRenewalChangesNothing", func(t *testing.T) {
		c := detach(t, st, take(t, st, "short"), time.Hour)
		kv := firstKey(t, admin, "short")
		left := func() time.Duration { return st.left(ctx, kv.Lease) }
		within(t, 30*time.Second, "a second has passed", func() bool { return left() < time.Hour-time.Second })
		was := left()
		c = resume(t, other, c, longTTL)
		must(t, c.Renew(ctx))
		detach(t, other, c, longTTL)
		if now := firstKey(t, admin, "short"); now.ModRevision != kv.ModRevision || left() > was {
			t.Errorf("%v with %v left became %v with %v", kv, was, now, left())
		}
	})

	t.Run("LeasesAreRevoked", func(t *testing.T) {
		for _, keep := range []time.Duration{0, time.Minute} {
			name := fmt.Sprint("revoked", keep)
			c := detach(t, st, take(t, st, name), 2*time.Second)
			first := wantLease(t, admin, name, longTTL) // it is never shortened
			c = resume(t, other, c, time.Hour)
			second := wantLease(t, admin, name, time.Hour)
			awaitRevoked(t, admin, first)
			c.Keep = keep
			must(t, c.Free(ctx))
			awaitRevoked(t, admin, second)
			if keep > 0 {
				wantLease(t, admin, name, keep)
			}
			if c := tryResume(ctx, st, c, longTTL); c.State != driver.Gone || !errors.Is(c.Err, driver.ErrTaken) {
				t.Errorf("Resume after a release that keeps it for %v: %+v", keep, c.Answer)
			}
		}
	})

	t.Run("DuringARenewal", func(t *testing.T) {
		for name, match := range map[string]func(*pb.TxnRequest) bool{
			"before-its-read": func(*pb.TxnRequest) bool { return true },
			"before-its-move": puts,
		} {
			st, once := before(t, match)
			c := take(t, st, name)
			c.Data.(*claimState).lock.outdated.Store(true) // the renewal moves the key
			detached := make(chan driver.Answer, 1)
			once(func() { detached <- tryDetach(ctx, st, c, time.Hour) })
			must(t, c.Renew(ctx))
			if a := <-detached; a.State != driver.Granted {
				t.Fatalf("Detach %s: %+v", name, a)
			}
			wantLease(t, admin, name, time.Hour)
		}
	})

	t.Run("DuringAResumersRenewal", func(t *testing.T) {
		st, once := before(t, puts)
		c := resume(t, st, detach(t, other, take(t, other, "overtaken"), longTTL), longTTL)
		detached := make(chan driver.Answer, 1)
		once(func() { detached <- tryDetach(ctx, st, c, time.Hour) })
		c.TTL += time.Second
		must(t, c.Renew(ctx))
		if a := <-detached; a.State != driver.Granted {
			t.Fatalf("Detach: %+v", a)
		}
		wantLease(t, admin, "overtaken", time.Hour)
	})

	t.Run("LateTakeAfterTheRelease", func(t *testing.T) {
		take(t, st, "keeps the lease alive")
		c := take(t, st, "late")
		p, unanswered := c.Data.(*claimState), unansweredRequest(t, e.Addrs())
		late := (&claimState{queue: p.queue, key: p.key, lock: p.lock}).acquireTxn(st, &c.Claim, unanswered)
		p.late = append(p.late, unanswered)
		must(t, c.Take(ctx))
		must(t, resume(t, other, detach(t, st, c, time.Hour), longTTL).Free(ctx))
		_, err := st.txn(ctx, new(transport.Request), late)
		must(t, err)
		if left := keysUnder(t, admin, p.queue); len(left) > 0 {
			t.Errorf("the late request left %q", left)
		}
	})

	t.Run("FreedMeanwhile", func(t *testing.T) {
		var free atomic.Pointer[func()]
		st := storeOn(t, clientOf(t, e.Addrs(), onTxn(func(txn *pb.TxnRequest) {
			if do := free.Load(); do != nil && puts(txn) {
				(*do)() // a hedged copy of the request waits too
			}
		})))
		c, freed := take(t, st, "freed"), make(chan error, 1)
		free.Store(new(sync.OnceFunc(func() { freed <- c.Free(ctx) })))
		if a := tryDetach(ctx, st, c, time.Hour); a.State != driver.Gone || <-freed != nil {
			t.Errorf("Detach: %+v, want Gone", a)
		}
		take(t, other, "freed")
	})

	t.Run("ReusedKey", func(t *testing.T) {
		var earlier, c *expect.Claim
		for i := 0; c == nil || c.Data.(*claimState).id == ""; i++ {
			if earlier = c; i == 100 {
				t.Fatal("no key is reused")
			} else if c != nil {
				must(t, c.Free(ctx))
			}
			c = take(t, st, "reused")
		}
		detach(t, st, c, time.Hour)
		if entries, err := other.Inspect(ctx, "reused"); err != nil || len(entries) != 1 || entries[0].ID != c.ID {
			t.Errorf("Inspect: %+v, %v; want the ID %s", entries, err, c.ID)
		}
		if stale := tryResume(ctx, other, earlier, longTTL); stale.State != driver.Gone {
			t.Errorf("Resume of the key's earlier claim: %+v", stale.Answer)
		}
		must(t, resume(t, other, c, 2*time.Hour).Free(ctx))
	})

	t.Run("Break", func(t *testing.T) {
		c := resume(t, other, detach(t, st, take(t, st, "broken"), time.Hour), longTTL)
		id := wantLease(t, admin, "broken", time.Hour)
		must(t, st.Revoke(ctx, driver.Entry{Name: "broken", ID: c.ID}))
		again := tryResume(ctx, st, c, longTTL)
		for _, err := range []error{c.Renew(ctx), tryDetach(ctx, other, c, 2*time.Hour).Err, again.Err} {
			if !errors.Is(err, driver.ErrRevoked) {
				t.Errorf("got %v, want ErrRevoked", err)
			}
		}
		must(t, again.Free(ctx))
		awaitRevoked(t, admin, id)
		take(t, st, "broken")
	})

	t.Run("NoSpace", func(t *testing.T) {
		fresh, c := take(t, st, "fresh"), detach(t, st, take(t, st, "full"), longTTL)
		id := wantLease(t, admin, "full", longTTL)
		granted, err := admin.TimeToLive(ctx, id)
		must(t, err)
		spaceAlarm(t, admin)(pb.AlarmRequest_ACTIVATE)
		if a := tryDetach(ctx, st, fresh, time.Hour); a.State != driver.Unknown || !errors.Is(a.Err, lock.ErrUnavailable) {
			t.Errorf("Detach: %+v, want ErrUnavailable", a)
		}
		must(t, fresh.Free(ctx))
		c = resume(t, other, c, time.Duration(granted.GrantedTTL)*time.Second) // more than is left
		must(t, c.Renew(ctx))
		must(t, c.Free(ctx))
		awaitRevoked(t, admin, id)
	})
}

// A leader that resumes after a stop may revoke the lease of a detached lock when its original
// time has passed. The test does that in its place.
func TestResume_AfterAnElection(t *testing.T) {
	t.Parallel()
	e := cluster(t)
	admin := clientOf(t, e.Addrs())
	st, other := storeOn(t, admin), storeOn(t, admin)
	c := detach(t, st, take(t, st, "n"), time.Hour)
	for _, renew := range []func(){
		func() { c = resume(t, other, c, longTTL) },
		func() { must(t, c.Renew(t.Context())) },
	} {
		known := wantLease(t, admin, "n", time.Hour)
		moveLeader(t, e, admin)
		renew()
		if _, err := admin.Revoke(t.Context(), known); !errors.Is(err, rpctypes.ErrLeaseNotFound) {
			must(t, err)
		}
		wantLease(t, admin, "n", time.Hour)
	}
	must(t, c.Free(t.Context()))
}

func TestJobs_MinimalRights(t *testing.T) {
	t.Parallel()
	e, ctx := withUsers(t, "--bcrypt-cost=4"), t.Context()
	st, other := appStore(t, e.Addrs()[0]), appStore(t, e.Addrs()[0])
	must(t, st.RaiseRecord(ctx, "n", 5))
	wantRecord(t, other, "n", 5)
	must(t, st.RemoveRecord(ctx, "n"))

	var changes atomic.Int32
	watching, stop := context.WithCancel(ctx)
	ended := make(chan error, 1)
	go func() { ended <- other.Watch(watching, "n", func() { changes.Add(1) }) }()
	within(t, 30*time.Second, "the watch is in place", func() bool { return changes.Load() > 0 })
	c := resume(t, other, detach(t, st, take(t, st, "n"), time.Hour), longTTL)
	c = resume(t, st, detach(t, other, c, 2*time.Hour), longTTL)
	entries, err := st.Inspect(ctx, "n")
	if err != nil || len(entries) != 1 {
		t.Fatalf("Inspect: %+v, %v", entries, err)
	}
	must(t, st.Revoke(ctx, entries[0]))
	must(t, c.Free(ctx))
	within(t, 30*time.Second, "a change is reported", func() bool { return changes.Load() > 1 })
	stop()
	if err := <-ended; !errors.Is(err, context.Canceled) {
		t.Errorf("Watch: %v", err)
	}
}
