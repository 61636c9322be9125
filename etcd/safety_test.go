package etcd

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/etcd/internal/transport"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// received calls after when a message of a stream has come, before its reader
// has it.
type received struct {
	grpc.ClientStream
	after func(any)
}

func (r received) RecvMsg(m any) error {
	err := r.ClientStream.RecvMsg(m)
	if err == nil {
		r.after(m)
	}
	return err
}

// sending calls before when a message of a stream is about to be sent.
type sending struct {
	grpc.ClientStream
	before func(any)
}

func (s sending) SendMsg(m any) error {
	s.before(m)
	return s.ClientStream.SendMsg(m)
}

func streams(wrap func(grpc.ClientStream) grpc.ClientStream) grpc.DialOption {
	return grpc.WithChainStreamInterceptor(func(ctx context.Context, d *grpc.StreamDesc, cc *grpc.ClientConn, method string, next grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
		s, err := next(ctx, d, cc, method, opts...)
		if err != nil {
			return nil, err
		}
		return wrap(s), nil
	})
}

// moveLeader makes another member the leader, and returns when the cluster has
// agreed on it.
func moveLeader(t *testing.T, e *testserver.Etcd, admin *clientv3.Client) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(t.Context()), 10*time.Second)
	defer cancel()
	var last error
	for ctx.Err() == nil { // on a busy machine the leader may change by itself
		for _, m := range e.Members {
			st, err := admin.Status(ctx, m.Addr())
			if last = err; err != nil || st.Leader != st.Header.MemberId {
				continue
			}
			members, err := admin.MemberList(ctx)
			if last = err; err != nil {
				continue
			}
			other := slices.IndexFunc(members.Members, func(o *pb.Member) bool { return o.ID != st.Leader })
			if _, last = clientOf(t, []string{m.Addr()}).MoveLeader(ctx, members.Members[other].ID); last == nil {
				return
			}
		}
		time.Sleep(50 * time.Millisecond)
	}
	t.Errorf("the leader did not move: %v", last)
}

// A keep-alive that a leader confirmed just before it was deposed extends trust only if a
// later read still has the same term.
func TestRenewalCountsInOneTermOnly(t *testing.T) {
	t.Parallel()
	e := testserver.NeedEtcd(t, testserver.EtcdOptions{Own: true, Members: 3})
	admin := clientOf(t, e.Addrs())
	var elections atomic.Uint64 // once set, each transaction seems to follow another one
	st := storeOn(t, clientOf(t, e.Addrs(), grpc.WithChainUnaryInterceptor(func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, next grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		err := next(ctx, method, req, reply, cc, opts...)
		if res, ok := reply.(*pb.TxnResponse); ok && err == nil && elections.Load() > 0 {
			res.Header.RaftTerm += elections.Add(1)
		}
		return err
	})))
	claim := expect.NewClaim(st, "n")
	claim.TTL = time.Hour // so that the next renewal shares the keep-alive of the first
	must(t, claim.Take(t.Context()))
	must(t, claim.Renew(t.Context()))

	moveLeader(t, e, admin)
	elected := driver.Now()
	claim.Op, claim.Answer = driver.Renew, driver.Answer{}
	st.Do(t.Context(), []*driver.Claim{&claim.Claim})
	if claim.State != driver.Granted || !elected.Reached(claim.From) {
		t.Errorf("trust does not count from after the election: %+v", claim.Answer)
	}

	elections.Store(1)
	l := claim.Data.(*claimState).lock.current()
	last := l.since()
	if err := claim.Renew(t.Context()); !errors.Is(err, driver.ErrUnavailable) {
		t.Errorf("a renewal of which every attempt met an election: %v, want ErrUnavailable", err)
	}
	if l.since() != last {
		t.Error("trust moved though no attempt stayed in one term")
	}
}

func TestTrust_LateReplies_CountsFromSending(t *testing.T) {
	t.Parallel()
	p, err := faultproxy.New(own(t).Members[0].Addr())
	must(t, err)
	t.Cleanup(p.Close)
	st := storeOn(t, clientOf(t, []string{p.Addr()}))
	expect.TrustCountsFromSending(t, expect.NewClaim(st, "n"), func(d time.Duration) { p.SetMode(faultproxy.Delay(d)) })
}

// A waiter's turn has come, but its key expires before it takes the lock, and a newcomer finds the
// queue empty.
func TestTake_KeyEndsWhenItsTurnHasCome_NoSecondHolder(t *testing.T) {
	t.Parallel()
	e := own(t)
	admin := clientOf(t, e.Addrs())
	others := storeOn(t, admin)
	var beforeTake atomic.Pointer[func()]
	st := storeOn(t, clientOf(t, e.Addrs(), grpc.WithChainUnaryInterceptor(func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, next grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		if txn, ok := req.(*pb.TxnRequest); ok && hasPut(txn) {
			if run := beforeTake.Load(); run != nil {
				(*run)()
			}
		}
		return next(ctx, method, req, reply, cc, opts...)
	})))
	for _, name := range []string{"polls", "watches"} {
		holder, waiter, newcomer := expect.Take(t, others, name), expect.NewClaim(st, name), expect.NewClaim(others, name)
		waiter.Queue = true
		if err := waiter.Take(t.Context()); !errors.Is(err, expect.ErrHeld) {
			t.Fatalf("%s: got %v, want a place in the queue", name, err)
		}
		cs := waiter.Data.(*claimState)
		expect.Free(t, holder)
		if name == "watches" {
			seeDelete(t, st, cs, admin)
		}
		overtake := sync.OnceValue(func() error { // a hedged copy of the request waits for it too
			_, err := admin.Delete(t.Context(), cs.key)
			return errors.Join(err, newcomer.Take(t.Context()))
		})
		beforeTake.Store(new(func() { _ = overtake() }))
		err := waiter.Take(expect.Context(t))
		beforeTake.Store(nil)
		if !errors.Is(err, expect.ErrHeld) {
			t.Errorf("the waiter that %s got %v, want ErrHeld", name, err)
		}
		must(t, overtake())
		expect.Free(t, newcomer)
		_ = waiter.Free(t.Context())
	}
}

// seeDelete has a waiter's watch report that the key ahead was deleted. A watch takes a moment to
// open, so the key is written and deleted until then.
func seeDelete(t *testing.T, st *store, cs *claimState, admin *clientv3.Client) {
	within(t, 30*time.Second, "the watch has seen a deletion", func() bool {
		if cs.watch.SawDelete() {
			return true
		}
		cs.watchPredecessor(st)
		_, err := admin.Put(t.Context(), cs.ahead, "")
		must(t, err)
		_, err = admin.Delete(t.Context(), cs.ahead)
		must(t, err)
		return false
	})
}

// hasPut reports whether a transaction writes a key if its conditions hold.
func hasPut(txn *pb.TxnRequest) bool {
	return slices.ContainsFunc(txn.GetSuccess(), func(op *pb.RequestOp) bool {
		return op.GetRequestPut() != nil || hasPut(op.GetRequestTxn())
	})
}

// If a waiter's own key is deleted, the one behind it wakes up. It must not conclude that
// the holder has gone.
func TestWaitersKeyDeleted(t *testing.T) {
	t.Parallel()
	e := own(t)
	c := clientOf(t, e.Addrs())
	l := lockerOn(t, c)
	a, err := l.Acquire(expect.Context(t), "n")
	must(t, err)
	var watched atomic.Pointer[string] // by the last waiter
	last := clientOf(t, e.Addrs(), streams(func(s grpc.ClientStream) grpc.ClientStream {
		return sending{s, func(m any) {
			if w, ok := m.(*pb.WatchRequest); ok && w.GetCreateRequest() != nil {
				if key := string(w.GetCreateRequest().Key); strings.Contains(key, "~") {
					watched.Store(&key)
				}
			}
		}}
	}))
	var waiters [2]<-chan *lock.Handle
	for i, c := range []*clientv3.Client{c, last} {
		waiters[i] = acquireInBackground(t, lockerOn(t, c), "n")
		within(t, 30*time.Second, "the waiter's key", func() bool { return len(keysUnder(t, c, "interlock/n~")) == i+2 })
	}
	keys := keysUnder(t, c, "interlock/n~")
	watches := func(key string) func() bool {
		return func() bool { k := watched.Load(); return k != nil && *k == key }
	}
	within(t, 30*time.Second, "the last waiter watches the one before it", watches(keys[1]))
	_, err = c.Delete(t.Context(), keys[1])
	must(t, err)
	within(t, 30*time.Second, "the last waiter was told, looked again, and watches the holder", watches(keys[0]))
	for i, w := range waiters {
		select {
		case <-w:
			t.Fatalf("waiter %d has the lock beside its holder", i)
		default:
		}
	}
	must(t, a.Release(t.Context()))
	second := next(t, "the waiter that kept its place", waiters[1])
	select {
	case <-waiters[0]:
		t.Error("the other waiter has it too")
	default:
	}
	must(t, second.Release(t.Context()))
	must(t, next(t, "the waiter whose key was deleted", waiters[0]).Release(t.Context()))
}

// Somebody writes to the key of a lock. The key is then no longer attached to its lease,
// and does not count.
func TestKeyOverwritten(t *testing.T) {
	t.Parallel()
	c := clientOf(t, own(t).Addrs())
	claim := expect.Take(t, storeOn(t, c), "n")
	_, err := c.Put(t.Context(), "interlock/n~"+claim.ID, "")
	must(t, err)
	if err := claim.Renew(t.Context()); !errors.Is(err, driver.ErrTaken) {
		t.Errorf("a renewal of a lock whose key is another's: %v, want ErrTaken", err)
	}
	expect.Take(t, storeOn(t, c), "n")
}

// A request that arrives after its cleanup creates nothing.
func TestLateTakeAfterFree(t *testing.T) {
	t.Parallel()
	e := own(t)
	c := clientOf(t, e.Addrs())
	st := storeOn(t, c)
	expect.Take(t, st, "keeps the lease alive")
	for _, what := range []string{"the lock", "a place", "a lock with MinHold"} {
		claim := expect.NewClaim(st, "n")
		if what == "a lock with MinHold" {
			claim.Keep = time.Minute
		}
		l, err := st.lockLeases.Enter(t.Context(), claim.TTL)
		must(t, err)
		p := st.newClaimState(&claim.Claim, l)
		claim.Data = p
		if what == "a place" {
			l, err := st.waitLeases.Enter(t.Context(), waitTTL)
			must(t, err)
			p.beginWait(l)
		}
		unanswered := unansweredRequest(t, e.Addrs())
		late := p.acquireTxn(st, &claim.Claim, unanswered)
		p.rev = 1 // a copy of the request got the lock, and somebody deleted the key
		began := time.Now()
		err = claim.Free(t.Context())
		// After the shortest hedge delay a copy is sent, which might have deleted the key.
		hedged := err == nil && time.Since(began) >= 200*time.Millisecond
		if !hedged && !errors.Is(err, driver.ErrTaken) {
			t.Fatalf("a claim that has nothing any more: %v", err)
		}
		res, err := st.txn(t.Context(), new(transport.Request), late)
		must(t, err)
		if left := keysUnder(t, c, "interlock/n~"); len(left) > 0 || res.parts[0].Succeeded {
			t.Errorf("the late request for %s left %q", what, left)
		}
		expect.Free(t, expect.Take(t, st, "n")) // those that follow are not excluded
	}
}

// unanswered makes the client lose the answers to transactions that match, or with before
// the requests.
func unanswered(lose func(*pb.TxnRequest) bool, before bool) grpc.DialOption {
	return grpc.WithChainUnaryInterceptor(func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, next grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		txn, ok := req.(*pb.TxnRequest)
		if !ok || !lose(txn) {
			return next(ctx, method, req, reply, cc, opts...)
		}
		if !before {
			if err := next(ctx, method, req, reply, cc, opts...); err != nil {
				return err
			}
		}
		return status.Error(codes.DeadlineExceeded, "the answer is lost")
	})
}

// unansweredRequest returns a request that stays in flight.
func unansweredRequest(t *testing.T, addrs []string) *transport.Request {
	t.Helper()
	c, err := transport.Wrap(t.Context(), clientOf(t, addrs, unanswered(deletes, true)), defaultPrefix+"/")
	must(t, err)
	defer c.Close()
	req := new(transport.Request)
	_, err = c.Commit(expect.Context(t), req, part{Then: []clientv3.Op{clientv3.OpDelete("lost")}})
	if !req.InFlight() {
		t.Fatalf("the lost request is not in flight: %v", err)
	}
	return req
}

func deletes(txn *pb.TxnRequest) bool {
	for _, op := range txn.Success {
		if op.GetRequestDeleteRange() != nil {
			return true
		}
	}
	return false
}

// A release without an answer must not block the name for as long as other locks keep the
// shared lease alive.
func TestUnconfirmedReleaseRetiresTheLease(t *testing.T) {
	t.Parallel()
	e := own(t)
	admin := clientOf(t, e.Addrs())
	var lose atomic.Bool
	c := clientOf(t, e.Addrs(), unanswered(func(txn *pb.TxnRequest) bool {
		return lose.Load() && deletes(txn) && strings.Contains(txn.String(), "stuck")
	}, true))
	st := storeOn(t, c)
	stuck, other := expect.Take(t, st, "stuck"), expect.Take(t, st, "other")
	lose.Store(true)
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	if err := stuck.Free(ctx); !errors.Is(err, driver.ErrUnavailable) {
		t.Fatalf("a release without an answer: %v", err)
	}
	third := expect.Take(t, st, "third")
	if third.Data.(*claimState).lock == other.Data.(*claimState).lock {
		t.Error("a new lock is under the lease whose release is not confirmed: it could live for ever")
	}
	if len(keysUnder(t, admin, "interlock/stuck~")) != 1 {
		t.Fatal("the release reached the server: the test is wrong")
	}
	expect.Free(t, other)
	lose.Store(false)
	within(t, 30*time.Second, "the release", func() bool {
		err := stuck.Free(t.Context())
		return err == nil || errors.Is(err, driver.ErrTaken) // by a copy of the request whose answer is late
	})
	within(t, 30*time.Second, "the lease ended with its last lock", func() bool { return leasesOf(t, admin) == 1 })
}

// A waiter loses its rights, and cannot even remove its key. Older servers renew its lease
// nevertheless. The key must not block the others for as long as the process lives.
func TestWaiterLosesItsRights(t *testing.T) {
	t.Parallel()
	admin := clientOf(t, own(t).Addrs())
	var revoked atomic.Bool
	c := clientOf(t, admin.Endpoints(), grpc.WithChainUnaryInterceptor(func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, next grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		if _, ok := req.(*pb.TxnRequest); ok && revoked.Load() {
			return rpctypes.ErrGRPCPermissionDenied
		}
		return next(ctx, method, req, reply, cc, opts...)
	}))
	l, other := lockerOn(t, c), lockerOn(t, admin)
	h, err := other.Acquire(expect.Context(t), "n")
	must(t, err)
	refused := make(chan error, 1)
	go func() {
		_, err := l.Acquire(expect.Context(t), "n")
		refused <- err
	}()
	within(t, 30*time.Second, "one waits", func() bool { return len(keysUnder(t, admin, "interlock/n~")) == 2 })
	revoked.Store(true)
	select {
	case err := <-refused:
		if !errors.Is(err, lock.ErrRefused) {
			t.Errorf("without rights: %v, want ErrRefused", err)
		}
	case <-time.After(10 * time.Second):
		t.Fatal("waited 10 s for the end of a wait without rights")
	}
	must(t, h.Release(t.Context()))
	must(t, next(t, "the lock", acquireInBackground(t, other, "n")).Release(t.Context()))
}

// The lock is freed after its waiter asked which key is before its own, and before the
// watch on that key is open.
func TestReleasedWhileTheWatchIsOpened(t *testing.T) {
	t.Parallel()
	e := own(t)
	admin := clientOf(t, e.Addrs())
	var holder atomic.Pointer[lock.Handle]
	c := clientOf(t, e.Addrs(), streams(func(s grpc.ClientStream) grpc.ClientStream {
		return sending{s, func(m any) {
			if w, ok := m.(*pb.WatchRequest); ok && w.GetCreateRequest() != nil && strings.Contains(string(w.GetCreateRequest().Key), "~") {
				if h := holder.Swap(nil); h != nil {
					if err := h.Release(context.WithoutCancel(t.Context())); err != nil {
						t.Error(err)
					}
				}
			}
		}}
	}))
	for range 5 {
		h, err := lockerOn(t, admin).Acquire(expect.Context(t), "n", lock.TTL(time.Minute))
		must(t, err)
		holder.Store(h)
		waiter := next(t, "the lock that was freed while the watch was opened (no later event tells of it)",
			acquireInBackground(t, lockerOn(t, c), "n", lock.TTL(time.Minute)))
		if holder.Load() != nil {
			t.Fatal("no watch was opened: the test is wrong")
		}
		must(t, waiter.Release(t.Context()))
	}
}

// The servers compact their history while many wait, and while watches are opened.
func TestCompactionDuringWaits(t *testing.T) {
	t.Parallel()
	e := own(t)
	admin := clientOf(t, e.Addrs())
	ctx, stop := context.WithCancel(t.Context())
	compacted := make(chan int, 1)
	go func() {
		n := 0
		for ; ctx.Err() == nil; n++ {
			for range 20 {
				_, _ = admin.Put(ctx, "noise", strings.Repeat("x", n%50))
			}
			if res, err := admin.Get(ctx, "noise"); err == nil {
				_, _ = admin.Compact(ctx, res.Header.Revision, clientv3.WithCompactPhysical())
			}
		}
		compacted <- n
	}()
	l := []lock.Locker{lockerOn(t, clientOf(t, e.Addrs())), lockerOn(t, clientOf(t, e.Addrs()))}
	done := make(chan error)
	var inside atomic.Int32
	const callers, rounds = 20, 5
	for i := range callers {
		go func() {
			for range rounds {
				actx, cancel := context.WithTimeout(ctx, 60*time.Second)
				err := lock.Do(actx, l[i%2], "n", func(context.Context, *lock.Handle) error {
					if inside.Add(1) != 1 {
						t.Error("two holders")
					}
					inside.Add(-1)
					return nil
				})
				cancel()
				if err != nil {
					done <- err
					return
				}
			}
			done <- nil
		}()
	}
	for range callers {
		if err := <-done; err != nil {
			t.Error(err)
		}
	}
	stop()
	if n := <-compacted; n < 3 {
		t.Errorf("only %d compactions were made", n)
	}
	if left := keysUnder(t, admin, "interlock/n~"); len(left) > 0 {
		t.Errorf("left: %q", left)
	}
}
