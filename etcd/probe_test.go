package etcd

import (
	"errors"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func TestCheck_OldOrNewServer_AddsNoRevisionAndSeesTheAlarm(t *testing.T) {
	t.Parallel()
	for _, old := range []bool{true, false} {
		addrs := testserver.NeedEtcd(t, testserver.EtcdOptions{Own: true, System: old}).Addrs()
		ctx, admin := expect.Context(t), clientOf(t, addrs)
		l, err := lock.Open(ctx, "etcd://"+addrs[0])
		must(t, err)
		t.Cleanup(func() { l.Close() })
		revision := func() int64 {
			res, err := admin.Get(ctx, "any")
			must(t, err)
			return res.Header.Revision
		}
		before := revision()
		must(t, lock.Check(ctx, l))
		if after := revision(); after != before {
			t.Errorf("the revision rose from %d to %d", before, after)
		}

		alarm := spaceAlarm(t, admin)
		alarm(pb.AlarmRequest_ACTIVATE)
		if err := lock.Check(ctx, l); !errors.Is(err, lock.ErrUnavailable) || !errors.Is(err, rpctypes.ErrNoSpace) {
			t.Errorf("got %v, want ErrUnavailable for the alarm", err)
		}
		alarm(pb.AlarmRequest_DEACTIVATE)
		must(t, lock.Check(ctx, l))

		must(t, l.Close())
		if err := lock.Check(ctx, l); !errors.Is(err, lock.ErrClosed) {
			t.Errorf("got %v, want ErrClosed", err)
		}
	}
}

func TestCheck_UserMayOnlyRead_IsRefused(t *testing.T) {
	t.Parallel()
	app, _, permit := withChangingRights(t)
	must(t, lock.Check(expect.Context(t), app))
	permit("read")
	if err := lock.Check(expect.Context(t), app); !errors.Is(err, lock.ErrRefused) {
		t.Errorf("got %v, want ErrRefused", err)
	}
}

func TestCheck_MemberWithoutQuorum_Fails(t *testing.T) {
	t.Parallel()
	e := testserver.NeedEtcd(t, testserver.EtcdOptions{Own: true, Members: 3})
	l := openURL(t, "etcd://"+e.Addrs()[0])
	must(t, lock.Check(expect.Context(t), l))
	must(t, e.Members[1].Kill())
	must(t, e.Members[2].Kill())
	if err := lock.Check(expect.Context(t), l); !errors.Is(err, lock.ErrUnavailable) {
		t.Errorf("got %v, want ErrUnavailable", err)
	}
}
