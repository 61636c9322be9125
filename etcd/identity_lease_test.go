package etcd

import (
	"context"
	"fmt"
	"path"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/interlock-go/lock"
)

// copyLeases gives to the leases of from, as a snapshot does.
func copyLeases(t *testing.T, from, to *clientv3.Client) {
	list, err := from.Leases(t.Context())
	must(t, err)
	for _, l := range list.Leases {
		_, err := pb.NewLeaseClient(to.ActiveConnection()).LeaseGrant(t.Context(), &pb.LeaseGrantRequest{ID: int64(l.ID), TTL: 600})
		must(t, err)
	}
}

func advanceRevision(t *testing.T, c *clientv3.Client) {
	for range 30 {
		_, err := c.Put(t.Context(), "other", "")
		must(t, err)
	}
}

func TestTryAcquire_ServerWithoutMarker_NeedsOurIDAndLeaseAndRevision(t *testing.T) {
	t.Parallel()
	for _, lacks := range []string{"ID", "lease", "revision"} {
		t.Run(lacks, func(t *testing.T) {
			t.Parallel()
			start := twins
			if lacks == "ID" {
				start = strangers
			}
			ours, foreign := start(t)
			a, other := addressOf(t, ours.Members[0]), clientOf(t, foreign.Addrs())
			lockers := []lock.Locker{openURL(t, "etcd://"+a.Addr()), lockerOn(t, clientOf(t, []string{a.Addr()}))}
			for i, l := range lockers {
				acquire(t, l, fmt.Sprint(i))
			}
			if lacks != "lease" {
				copyLeases(t, clientOf(t, ours.Addrs()), other)
			}
			if lacks != "revision" {
				advanceRevision(t, other)
			}
			before := statusOf(t, foreign).Header.Revision
			a.passTo(t, foreign)
			neverGranted(t, 3*time.Second, "n", lockers...)
			if after := statusOf(t, foreign).Header.Revision; after != before {
				t.Errorf("%d writes to the other cluster", after-before)
			}
			a.returnTo(t, ours, lockers...)
		})
	}
}

// slowGrant holds back the next request for a lease once armed is set, and passes it to divert.
func slowGrant(armed *atomic.Bool, divert func(*pb.LeaseGrantRequest)) grpc.DialOption {
	return grpc.WithChainUnaryInterceptor(func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, next grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		if path.Base(method) != "LeaseGrant" || !armed.CompareAndSwap(true, false) {
			return next(ctx, method, req, reply, cc, opts...)
		}
		divert(req.(*pb.LeaseGrantRequest))
		<-ctx.Done()
		return ctx.Err()
	})
}

// A load balancer gives the two copies of a request to different clusters.
func TestTryAcquire_LeaseGrantedByBothClusters_IsNoProof(t *testing.T) {
	t.Parallel()
	ours, foreign := twins(t)
	a, other := addressOf(t, ours.Members[0]), clientOf(t, foreign.Addrs())
	var armed atomic.Bool
	l := lockerOn(t, clientOf(t, []string{a.Addr()}, slowGrant(&armed, func(req *pb.LeaseGrantRequest) {
		if _, err := pb.NewLeaseClient(other.ActiveConnection()).LeaseGrant(t.Context(), req); err != nil {
			t.Error(err)
		}
	})))
	armed.Store(true)
	acquire(t, l, "own")
	advanceRevision(t, other)
	a.passTo(t, foreign)
	neverGranted(t, 3*time.Second, "n", l)
	a.returnTo(t, ours, l)
}

func TestNew_ReadOnlyUserAndSlowGrant_Opens(t *testing.T) {
	t.Parallel()
	e := withUsers(t, "--bcrypt-cost=4")
	var armed atomic.Bool
	as := func(user string) *clientv3.Client {
		c, err := clientv3.New(clientv3.Config{Endpoints: e.Addrs(), Username: user, Password: hard, DialOptions: []grpc.DialOption{slowGrant(&armed, func(*pb.LeaseGrantRequest) {})}})
		must(t, err)
		t.Cleanup(func() { _ = c.Close() })
		return c
	}
	_, err := as("root").RoleGrantPermission(t.Context(), "locks", "interlock/", "interlock0", clientv3.PermissionType(clientv3.PermRead))
	must(t, err)
	armed.Store(true)
	lockerOn(t, as("app"))
}

func TestTryAcquire_MarkerDeletedAndLastLeaseExpired_Reconnects(t *testing.T) {
	t.Parallel()
	e := own(t)
	admin, a := clientOf(t, e.Addrs()), addressOf(t, e.Members[0])
	l := openURL(t, "etcd://"+a.Addr()+"?ttl=3s")
	_, err := admin.Delete(t.Context(), "interlock/", clientv3.WithPrefix())
	must(t, err)
	must(t, acquire(t, l, "n").Release(t.Context()))
	within(t, 30*time.Second, "a marker, and no lease", func() bool {
		res, err := admin.Get(t.Context(), "interlock/~cluster")
		return err == nil && res.Count == 1 && leasesOf(t, admin) == 0
	})
	_, err = lock.Inspect(t.Context(), l, "n") // its answer follows that with the marker
	must(t, err)
	a.Cut()
	acquire(t, l, "after", lock.MaxWait(20*time.Second))
}
