package etcd

import (
	"errors"
	"fmt"
	"net"
	"net/url"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/contract"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// twins starts two servers with the same name, peer URL and token, which gives them one cluster ID.
func twins(t *testing.T) (ours, foreign *testserver.Etcd) {
	ours = testserver.NeedEtcd(t, testserver.EtcdOptions{Args: []string{"--strict-reconfig-check=false", "--bcrypt-cost=4"}})
	list, err := clientOf(t, ours.Addrs()).MemberList(expect.Context(t))
	must(t, err)
	peer := list.Members[0].PeerURLs[0]
	foreign = testserver.NeedEtcd(t, testserver.EtcdOptions{Args: []string{"--initial-advertise-peer-urls=" + peer, "--initial-cluster=n0=" + peer, "--bcrypt-cost=4"}})
	if id := statusOf(t, foreign).Header.ClusterId; id != list.Header.ClusterId {
		t.Fatalf("clusters that were set up alike have the IDs %x and %x", id, list.Header.ClusterId)
	}
	return ours, foreign
}

func strangers(t *testing.T) (ours, foreign *testserver.Etcd) {
	o := testserver.EtcdOptions{Args: []string{"--strict-reconfig-check=false", "--bcrypt-cost=4"}}
	return testserver.NeedEtcd(t, o), testserver.NeedEtcd(t, o)
}

// forEachForeign runs test with two single servers, whose cluster IDs are the same or differ.
func forEachForeign(t *testing.T, test func(t *testing.T, ours, foreign *testserver.Etcd)) {
	t.Parallel()
	for name, start := range map[string]func(*testing.T) (_, _ *testserver.Etcd){"same ID": twins, "other ID": strangers} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ours, foreign := start(t)
			test(t, ours, foreign)
		})
	}
}

func growToThree(t *testing.T, e *testserver.Etcd) {
	admin := clientOf(t, e.Addrs())
	for len(e.Members) < 3 {
		_, err := e.AddMember(expect.Context(t), func(peer string) (others []string) {
			res, err := admin.MemberAdd(expect.Context(t), []string{peer})
			must(t, err)
			for _, m := range res.Members {
				if m.ID != res.Member.ID {
					others = append(others, m.Name+"="+m.PeerURLs[0])
				}
			}
			return others
		})
		must(t, err)
	}
}

func statusOf(t *testing.T, e *testserver.Etcd) *clientv3.StatusResponse {
	status, err := clientOf(t, e.Addrs()).Status(expect.Context(t), e.Addrs()[0])
	must(t, err)
	return status
}

// address is one that can pass to another server.
type address struct{ *faultproxy.Proxy }

func addressOf(t *testing.T, m *testserver.Member) *address {
	p, err := faultproxy.Listen("127.0.0.6:"+testserver.NeedPort(t), m.Addr())
	must(t, err)
	a := &address{p}
	t.Cleanup(func() { a.Close() })
	return a
}

func (a *address) passTo(t *testing.T, e *testserver.Etcd) {
	a.Close()
	p, err := faultproxy.Listen(a.Addr(), e.Addrs()[0])
	must(t, err)
	a.Proxy = p
}

// returnTo gives the address back to the Lockers' cluster, and waits until they work again.
func (a *address) returnTo(t *testing.T, e *testserver.Etcd, lockers ...lock.Locker) {
	a.passTo(t, e)
	for _, l := range lockers {
		must(t, acquire(t, l, "returned", lock.MaxWait(20*time.Second)).Release(t.Context()))
	}
}

// named gives the address a host name.
func (a *address) named() (host, endpoint string) {
	ip, port, _ := net.SplitHostPort(a.Addr())
	host = "member" + port + ".interlock.test"
	names.Set(host, ip)
	return host, net.JoinHostPort(host, port)
}

// neverGranted lets each Locker try the name for d. A refusal fails the test too.
func neverGranted(t *testing.T, d time.Duration, name string, lockers ...lock.Locker) {
	t.Helper()
	granted := make(map[int]bool)
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
		for i, l := range lockers {
			if _, err := l.TryAcquire(t.Context(), name); err == nil {
				granted[i] = true
			} else if !errors.Is(err, lock.ErrHeld) && !errors.Is(err, lock.ErrUnavailable) {
				t.Fatalf("got %v, want ErrHeld or ErrUnavailable", err)
			}
		}
	}
	if len(granted) > 0 {
		t.Fatalf("%d of %d Lockers got a lock that is held", len(granted), len(lockers))
	}
}

func TestTryAcquire_AddressReusedByAnotherCluster_OneHolder(t *testing.T) {
	forEachForeign(t, func(t *testing.T, ours, foreign *testserver.Etcd) {
		growToThree(t, ours)
		for _, kind := range []string{"name removed", "DNS down", "own client"} {
			t.Run(kind, func(t *testing.T) { testReusedAddress(t, kind, ours, foreign) })
		}
	})
}

func testReusedAddress(t *testing.T, kind string, ours, foreign *testserver.Etcd) {
	var hosts, endpoints, addrs []string
	var reused *address
	for _, m := range ours.Members {
		reused = addressOf(t, m)
		host, endpoint := reused.named()
		hosts, endpoints, addrs = append(hosts, host), append(endpoints, endpoint), append(addrs, reused.Addr())
	}
	lockers := make([]lock.Locker, 1+12)
	for i := range lockers {
		if kind == "own client" {
			lockers[i] = lockerOn(t, clientOf(t, addrs))
		} else {
			lockers[i] = openURL(t, "etcd://"+strings.Join(endpoints, ","))
		}
	}
	h, before := acquire(t, lockers[0], kind), statusOf(t, foreign)
	if kind == "name removed" {
		names.Remove(hosts[2])
	} else {
		for _, host := range hosts {
			names.Fail(host)
		}
	}
	reused.passTo(t, foreign)
	if kind != "name removed" {
		within(t, 30*time.Second, "a connection to the other cluster", func() bool { return reused.Requests() > 0 })
	}
	neverGranted(t, 4*time.Second, kind, lockers[1:]...)
	for i, l := range lockers {
		must(t, acquire(t, l, fmt.Sprint(kind, i), lock.TTL(time.Minute)).Release(t.Context()))
	}
	within(t, 20*time.Second, "a renewal", func() bool { return h.Confirm(t.Context()) == nil })
	waiter := acquireInBackground(t, lockers[1], kind)
	admin := clientOf(t, ours.Addrs())
	within(t, 30*time.Second, "the waiter waits", func() bool { return len(keysUnder(t, admin, "interlock/"+url.PathEscape(kind)+"~")) == 2 })
	must(t, h.Release(t.Context()))
	must(t, next(t, "the waiter", waiter).Release(t.Context()))
	after := statusOf(t, foreign)
	if after.Header.Revision != before.Header.Revision || kind != "own client" && after.RaftIndex != before.RaftIndex {
		t.Errorf("the other cluster was written to: %v, before %v", after, before)
	}
}

func TestAcquire_EverySecondRequestOfOwnClientIsForeign_Works(t *testing.T) {
	forEachForeign(t, func(t *testing.T, ours, foreign *testserver.Etcd) {
		a := addressOf(t, ours.Members[0])
		l := lockerOn(t, clientOf(t, append(ours.Addrs(), a.Addr())))
		a.passTo(t, foreign)
		within(t, 30*time.Second, "a connection to the other cluster", func() bool { return a.Requests() > 0 })
		for i := range 3 {
			name, ttl := fmt.Sprint(i), lock.TTL(time.Duration(12+i)*time.Second)
			h, err := l.TryAcquire(t.Context(), name, ttl)
			// Until the Locker has met the other cluster, a lease can come from there. If a slow request
			// was hedged, a copy may still use that lease, so the try fails instead of taking a new one.
			if foreignLease := errors.Is(err, errEnded) || errors.Is(err, rpctypes.ErrLeaseNotFound); foreignLease && i == 0 {
				h, err = l.TryAcquire(t.Context(), name, ttl)
			}
			must(t, err)
			neverGranted(t, time.Second, h.Name(), l)
			must(t, h.Confirm(t.Context()))
			must(t, h.Release(t.Context()))
		}
	})
}

func TestConfirm_KeepAliveStreamOfOwnClientIsForeign_Renews(t *testing.T) {
	forEachForeign(t, func(t *testing.T, ours, foreign *testserver.Etcd) {
		ctx, a := expect.Context(t), addressOf(t, ours.Members[0])
		st, err := storeOnClient(ctx, clientOf(t, append(ours.Addrs(), a.Addr())), Options{})
		must(t, err)
		l, err := lock.New(st)
		must(t, err)
		defer l.Close()
		h := acquire(t, l, "n", lock.TTL(5*time.Minute))
		a.passTo(t, foreign)
		foreignLease, err := clientOf(t, foreign.Addrs()).Grant(ctx, 600)
		must(t, err)
		within(t, 30*time.Second, "a stream to the other cluster", func() bool {
			_, err := st.client.KeepAlive(ctx, foreignLease.ID, time.Minute)
			return err == nil
		})
		// Our server answers this read, so the other cluster is next in the round robin.
		_, err = st.client.Get(ctx, "key")
		must(t, err)
		must(t, h.Confirm(ctx))
	})
}

func TestTryAcquire_ForeignServerWithUsers_Unavailable(t *testing.T) {
	for name, password := range map[string]string{"same password": hard, "other password": "other"} {
		t.Run(name, func(t *testing.T) {
			forEachForeign(t, func(t *testing.T, ours, foreign *testserver.Etcd) {
				addUsers(t, ours)
				root, err := clientv3.New(clientv3.Config{Endpoints: addUsers(t, foreign).Addrs(), Username: "root", Password: hard})
				must(t, err)
				defer root.Close()
				_, err = root.UserChangePassword(t.Context(), "app", password)
				must(t, err)
				a := addressOf(t, ours.Members[0])
				host, endpoint := a.named()
				l := openURL(t, "etcd://"+url.UserPassword("app", hard).String()+"@"+endpoint+"/app")
				h := acquire(t, l, "n", lock.TTL(time.Minute))
				names.Fail(host)
				a.passTo(t, foreign)
				neverGranted(t, 5*time.Second, "n", l)
				if h.Confirm(t.Context()) == nil || h.Err() != nil {
					t.Fatalf("the other cluster renewed or ended the lock: %v", h.Err())
				}
				a.passTo(t, ours)
				within(t, 30*time.Second, "a renewal", func() bool { return h.Confirm(t.Context()) == nil })
			})
		})
	}
}

func TestOpen_TwoClusters_NeedsAMajority(t *testing.T) {
	forEachForeign(t, func(t *testing.T, ours, foreign *testserver.Etcd) {
		tie := []string{foreign.Addrs()[0], ours.Addrs()[0]}
		names.Set("mixed.test", "127.0.0.2", "127.0.0.3")
		_, listed := lock.Open(t.Context(), "etcd://"+strings.Join(tie, ","))
		_, named := lock.Open(t.Context(), "etcd://mixed.test:"+twoAddresses(t, tie[0], tie[1]))
		_, made := New(t.Context(), clientOf(t, tie), Options{})
		for _, err := range []error{listed, named, made} {
			if !errors.Is(err, lock.ErrUnavailable) || !strings.Contains(err.Error(), "different clusters") {
				t.Fatalf("got %v, want ErrUnavailable that names the cause", err)
			}
		}
		growToThree(t, ours)
		acquire(t, openURL(t, ours.URL()), "n")
		most := append(foreign.Addrs(), ours.Addrs()[:2]...)
		neverGranted(t, time.Second, "n", openURL(t, "etcd://"+strings.Join(most, ",")), lockerOn(t, clientOf(t, most)))
		wantFinding(t, doctor(t, "etcd://"+strings.Join(most, ",")), most[0]+" belongs to a different cluster")
	})
}

func TestOpen_LoginFailsAtSomeServers_Unavailable(t *testing.T) {
	t.Parallel()
	e := withUsers(t, "--bcrypt-cost=4")
	down, second := addressOf(t, e.Members[0]), addressOf(t, e.Members[0])
	down.SetMode(faultproxy.Refuse)
	for _, others := range []string{down.Addr(), second.Addr() + "," + own(t).Addrs()[0]} {
		if _, err := lock.Open(t.Context(), login(e, "app", "wrong", ","+others+"/app")); !errors.Is(err, lock.ErrUnavailable) || !strings.Contains(err.Error(), "user") {
			t.Errorf("got %v, want ErrUnavailable that tells of the refusal", err)
		}
	}
}

func TestTryAcquire_EveryAddressRefuses_Refused(t *testing.T) {
	t.Parallel()
	e := own(t)
	a := addressOf(t, e.Members[0])
	l := openURL(t, "etcd://"+a.Addr())
	addUsers(t, e)
	a.Cut()
	within(t, 30*time.Second, "ErrRefused", func() bool {
		_, err := l.TryAcquire(t.Context(), "n")
		return errors.Is(err, lock.ErrRefused)
	})
}

func TestAcquire_ClusterReplaced_FollowsAfterTheTTL(t *testing.T) {
	forEachForeign(t, func(t *testing.T, old, replacement *testserver.Etcd) {
		a, down := addressOf(t, old.Members[0]), addressOf(t, old.Members[0])
		host, endpoint := a.named()
		followers := []lock.Locker{openURL(t, "etcd://"+a.Addr()), lockerOn(t, clientOf(t, []string{a.Addr()}))}
		stayers := []lock.Locker{openURL(t, "etcd://"+endpoint), openURL(t, "etcd://"+a.Addr()+","+down.Addr()), lockerOn(t, clientOf(t, []string{a.Addr(), down.Addr()}))}
		h := acquire(t, followers[0], "n")
		names.Fail(host)
		must(t, old.Kill())
		a.passTo(t, replacement)
		neverGranted(t, 2*time.Second, "n", append(followers, stayers...)...)
		for _, l := range followers {
			got, err := l.Acquire(expect.Context(t), "n")
			must(t, err)
			if h.Err() == nil {
				t.Error("two holders")
			}
			must(t, got.Release(t.Context()))
		}
		neverGranted(t, 2*refusalPause, "n", stayers...)
	})
}

func TestConfirm_NameMovesToAnotherCluster_Stays(t *testing.T) {
	t.Parallel()
	from, to := strangers(t)
	port := twoAddresses(t, from.Addrs()[0], to.Addrs()[0])
	names.Set("moving.test", "127.0.0.2")
	l := openURL(t, "etcd://moving.test:"+port)
	h := acquire(t, l, "n")
	names.Set("moving.test", "127.0.0.3")
	neverGranted(t, 20*time.Second, "n", l)
	must(t, h.Confirm(t.Context()))
}

func TestConfirm_MarkerDeleted_KeepsLocks(t *testing.T) {
	t.Parallel()
	e := own(t)
	admin, first, second := clientOf(t, e.Addrs()), addressOf(t, e.Members[0]), addressOf(t, e.Members[0])
	st, err := expect.Open(t.Context(), "etcd://"+first.Addr()+","+second.Addr())
	must(t, err)
	defer st.Close()
	claim, h := expect.Take(t, st, "URL"), acquire(t, lockerOn(t, admin), "own client")
	res, err := admin.Delete(t.Context(), "interlock/~cluster")
	if must(t, err); res.Deleted != 1 {
		t.Fatal("there is no marker")
	}
	openURL(t, e.URL()) // writes another
	must(t, h.Confirm(t.Context()))
	first.Cut()
	within(t, 20*time.Second, "renewals over both connections", func() bool {
		before := first.Requests()
		for range 40 {
			_ = claim.Renew(t.Context())
		}
		return first.Requests() >= before+20
	})
	second.Cut()
	within(t, 5*time.Second, "a renewal", func() bool { return claim.Renew(t.Context()) == nil })
}

func TestOpen_ReadOnlyOrNoSpace_MarkerComesWithTheFirstLock(t *testing.T) {
	t.Parallel()
	ours, foreign := twins(t)
	a, alarm := addressOf(t, ours.Members[0]), spaceAlarm(t, clientOf(t, ours.Addrs()))
	reader, err := lock.Open(contract.WithReadOnly(t.Context()), "etcd://"+a.Addr())
	must(t, err)
	defer reader.Close()
	doctor(t, ours.URL())
	alarm(pb.AlarmRequest_ACTIVATE)
	l := openURL(t, "etcd://"+a.Addr())
	if rev := statusOf(t, ours).Header.Revision; rev != 1 {
		t.Errorf("%d writes", rev-1)
	}
	alarm(pb.AlarmRequest_DEACTIVATE)
	h := acquire(t, l, "n")
	a.Cut()
	if entries, err := lock.Inspect(expect.Context(t), reader, "n"); len(entries) != 1 {
		t.Errorf("a reader from before the marker: %v, %v", entries, err)
	}
	must(t, h.Release(t.Context()))
	a.passTo(t, foreign)
	neverGranted(t, time.Second, "n", l)
}
