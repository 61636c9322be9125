package etcd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/storekit/checkup"
)

type findings []checkup.Finding

func (f *findings) add(grave bool, what, why, mend string) {
	*f = append(*f, checkup.Finding{Grave: grave, What: what, Why: why, Mend: mend})
}

// denied reports whether err is for lack of rights, and if so records the skipped check.
func (f *findings) denied(err error, what, command string) bool {
	if !isDenied(err) {
		return false
	}
	*f = append(*f, checkup.Unchecked(what, "permission denied", "as root, run: etcdctl "+command))
	return true
}

func (f *findings) foreign(endpoint string) {
	f.add(true, endpoint+" belongs to a different cluster than another endpoint", "a program that reaches only that cluster when it starts can get a lock that is held", "list only members of one cluster")
}

// isDenied compares text, because the maintenance service does not use the usual error code.
func isDenied(err error) bool {
	return err != nil && strings.HasSuffix(err.Error(), ": permission denied")
}

// Checkup implements [checkup.Patient]. It writes no key and grants no lease.
func (st *store) Checkup(ctx context.Context) ([]checkup.Finding, error) {
	var f findings
	if st.own != nil {
		if st.own.checkClusters(ctx, &f); st.pin.ID() == "" && len(f) > 0 {
			return f, nil
		}
	}
	if err := st.checkMembers(ctx, &f); err != nil {
		return f, classifyError(err)
	}
	switch _, _, err := st.readKeys(ctx); {
	case errors.Is(err, rpctypes.ErrPermissionDenied):
		f.add(true, "the user has no rights on "+st.prefix, "it cannot acquire locks", "etcdctl role grant-permission ROLE readwrite --prefix "+st.prefix)
	case err != nil:
		f.add(true, "a linearizable read fails", "without a quorum no lock can be acquired or renewed", "check that a majority of the members is up and connected")
		return f, err
	}
	err := st.checkAlarms(ctx, &f)
	return f, classifyError(err)
}

// checkClusters reports the endpoints that a Locker skips although they answer.
func (c *connector) checkClusters(ctx context.Context, f *findings) {
	ctx, cancel := context.WithTimeout(ctx, loginTime+time.Second)
	defer cancel()
	for i, v := range c.survey(ctx, false) {
		if endpoint := c.routes[i].endpoint; v.mixed || v.id != "" && v.id != c.pin.ID() {
			f.foreign(endpoint)
		} else if v.denied {
			f.add(true, endpoint+" refuses a client that another server accepts", "it has other TLS settings, or belongs to a different cluster", "compare its settings, and list only members of one cluster")
		}
	}
}

func (st *store) checkMembers(ctx context.Context, f *findings) error {
	list, err := st.listMembers(ctx)
	if errors.Is(err, errGRPCProxy) {
		f.add(true, "the endpoint answers like an etcd grpc-proxy", "it does not forward lease renewals, so Open refuses it", "connect to the members, or use a TCP proxy such as etcd gateway")
		return nil
	}
	if f.denied(err, "the member list", "member list") {
		return nil
	} else if err != nil {
		return err
	}
	members := voters(list)
	if n := len(members); n == 1 {
		f.add(false, "there is only one member", "while it is down no lock can be acquired or renewed", "run three members: etcdctl member add")
	} else if n%2 == 0 {
		f.add(false, fmt.Sprintf("there are %d members", n), fmt.Sprintf("they tolerate no more failures than %d members", n-1), "add or remove a member")
	}
	if len(members) > 1 && st.reachesOneMember(list) {
		f.add(false, "only one member of the cluster is listed", "while it is down no lock can be acquired or renewed", "list all members")
	}
	// The client's endpoints come first: advertised addresses may be unreachable from here.
	statuses := make(map[uint64]*clientv3.StatusResponse)
	for _, endpoint := range st.endpoints() {
		switch status, err := st.status(ctx, endpoint); {
		case f.denied(err, "the members' status and free space", "endpoint status --cluster"):
			return nil
		case err != nil: // reported with its member
		case status.Header.ClusterId != list.Header.ClusterId:
			f.foreign(endpoint)
		default:
			statuses[status.Header.MemberId] = status
		}
	}
	for _, m := range members {
		st.checkMember(ctx, f, m, statuses[m.ID])
	}
	return nil
}

func (st *store) endpoints() []string {
	if st.leaseClient == nil {
		return nil
	}
	return st.client.Endpoints()
}

func (st *store) status(ctx context.Context, endpoint string) (*clientv3.StatusResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, 4*time.Second)
	defer cancel()
	if st.own == nil {
		return st.client.Status(ctx, endpoint)
	}
	if _, addr, ok := strings.Cut(endpoint, "://"); ok {
		endpoint = addr
	}
	s, err := st.own.dial(ctx, endpoint, endpoint)
	if err == nil {
		err = st.own.verify(ctx, s)
	}
	if err != nil {
		return nil, err
	}
	res, err := pb.NewMaintenanceClient(s.ClientConn).Status(withToken(ctx, cmp.Or(s.token, st.own.logins.current())), new(pb.StatusRequest))
	return (*clientv3.StatusResponse)(res), clientv3.ContextError(ctx, err)
}

// checkMember asks for the member's status if that is nil.
func (st *store) checkMember(ctx context.Context, f *findings, m *pb.Member, status *clientv3.StatusResponse) {
	name := "member " + m.Name
	if len(m.ClientURLs) == 0 {
		f.add(false, name+" has never started", "it counts for the quorum but cannot vote", fmt.Sprintf("start it, or: etcdctl member remove %x", m.ID))
		return
	}
	name += " at " + m.ClientURLs[0]
	if status == nil {
		var err error
		if status, err = st.status(ctx, m.ClientURLs[0]); err != nil {
			f.add(false, name+" is unreachable: "+err.Error(), "after one more failure there may be no quorum, and then no lock can be acquired or renewed", "start it, or check the network between this host and the member")
			return
		}
	}
	if status.Leader == 0 {
		f.add(true, name+" has no leader", "without one no lock can be acquired or renewed", "check that a majority of the members is up and connected")
	}
	if quota := quotaOf(status); quota == 0 {
		*f = append(*f, checkup.Unchecked("the free space of "+name, "etcd "+status.Version+" does not report its quota",
			fmt.Sprintf("compare its %d MB with --quota-backend-bytes", status.DbSize>>20)))
	} else if quota > 0 && status.DbSize > quota/10*8 {
		f.add(true, fmt.Sprintf("%s: database uses %d MB of its %d MB quota", name, status.DbSize>>20, quota>>20), "at the quota no lock can be acquired",
			"etcdctl compact $(etcdctl endpoint status -w json | jq '.[0].Status.header.revision') && etcdctl defrag --cluster")
	}
}

// quotaOf returns 0 if the server or the client is too old to know the quota.
func quotaOf(status *clientv3.StatusResponse) int64 {
	if s, ok := any((*pb.StatusResponse)(status)).(interface{ GetDbSizeQuota() int64 }); ok {
		return s.GetDbSizeQuota()
	}
	return 0
}

// checkAlarms also measures a write: the request for the alarms goes through the raft log.
func (st *store) checkAlarms(ctx context.Context, f *findings) error {
	var alarms *clientv3.AlarmResponse
	trip, err := checkup.Trip(func() (err error) {
		alarms, err = hedge(ctx, st, new(hedgeState), st.client.AlarmList)
		return err
	})
	if f.denied(err, "alarms and write latency", "alarm list") {
		return nil
	} else if err != nil {
		return err
	}
	for _, a := range alarms.Alarms {
		if a.Alarm == pb.AlarmType_NOSPACE {
			f.add(true, fmt.Sprintf("member %x has a NOSPACE alarm", a.MemberID), "no lock can be acquired", "free space (etcdctl compact, etcdctl defrag --cluster), then: etcdctl alarm disarm")
		} else {
			f.add(true, fmt.Sprintf("member %x has a %v alarm", a.MemberID, a.Alarm), "members may disagree on who holds a lock", "replace that member from a healthy one")
		}
	}
	if trip > 100*time.Millisecond {
		f.add(false, "a write takes "+trip.Round(time.Millisecond).String(), "each lock needs two writes. Slow disks also cause elections, which delay renewals",
			"use disks with an fsync latency below 10ms: see etcd_disk_wal_fsync_duration_seconds at /metrics")
	}
	*f = append(*f, checkup.Slow(trip, lock.DefaultTTL)...)
	return nil
}
