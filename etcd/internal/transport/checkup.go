package transport

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/storekit/checkup"
	"github.com/interlock-go/lock/internal/storekit/clusterpin"
)

type findings []checkup.Finding

func (f *findings) grave(what, why, mend string) {
	*f = append(*f, checkup.Finding{Grave: true, What: what, Why: why, Mend: mend})
}

func (f *findings) warn(what, why, mend string) {
	*f = append(*f, checkup.Finding{What: what, Why: why, Mend: mend})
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
	f.grave(endpoint+" belongs to a different cluster than another endpoint", "a program that reaches only that cluster when it starts can get a lock that is held", "list only members of one cluster")
}

// isDenied compares text, because the maintenance service does not use the usual error code.
func isDenied(err error) bool {
	return err != nil && strings.HasSuffix(err.Error(), ": permission denied")
}

// Checkup examines the members, the user's rights and the alarms. It writes no key and grants no lease.
func (c *Client) Checkup(ctx context.Context) ([]checkup.Finding, error) {
	var f findings
	if c.connector != nil {
		c.connector.checkClusters(ctx, &f)
		if c.Pin.ID() == "" && len(f) > 0 {
			return f, nil
		}
	}
	if err := c.checkMembers(ctx, &f); err != nil {
		return f, ClassifyError(err)
	}
	switch err := c.checkRead(ctx); {
	case errors.Is(err, rpctypes.ErrPermissionDenied):
		f.grave("the user has no rights on "+c.prefix, "it cannot acquire locks", "etcdctl role grant-permission ROLE readwrite --prefix "+c.prefix)
	case err != nil:
		f.grave("a linearizable read fails", "without a quorum no lock can be acquired or renewed", "check that a majority of the members is up and connected")
		return f, err
	}
	err := c.checkAlarms(ctx, &f)
	return f, ClassifyError(err)
}

// checkClusters reports the endpoints that a Locker skips although they answer.
func (c *connector) checkClusters(ctx context.Context, f *findings) {
	ctx, cancel := context.WithTimeout(ctx, slowLogin+time.Second)
	defer cancel()
	for i, v := range c.survey(ctx, clusterpin.All) {
		if endpoint := c.routes[i].endpoint; v.mixed || v.id != "" && v.id != c.pin.ID() {
			f.foreign(endpoint)
		} else if v.denied {
			f.grave(endpoint+" refuses a client that another server accepts", "it has other TLS settings, or belongs to a different cluster", "compare its settings, and list only members of one cluster")
		}
	}
}

func (c *Client) checkMembers(ctx context.Context, f *findings) error {
	list, err := c.listMembers(ctx)
	if errors.Is(err, errGRPCProxy) {
		f.grave("the endpoint answers like an etcd grpc-proxy", "it does not forward lease renewals, so Open refuses it", "connect to the members, or use a TCP proxy such as etcd gateway")
		return nil
	}
	if f.denied(err, "the member list", "member list") {
		return nil
	} else if err != nil {
		return err
	}
	members := voters(list)
	if n := len(members); n == 1 {
		f.warn("there is only one member", "while it is down no lock can be acquired or renewed", "run three members: etcdctl member add")
	} else if n%2 == 0 {
		f.warn(fmt.Sprintf("there are %d members", n), fmt.Sprintf("they tolerate no more failures than %d members", n-1), "add or remove a member")
	}
	if len(members) > 1 && c.reachesOneMember(list) {
		f.warn("only one member of the cluster is listed", "while it is down no lock can be acquired or renewed", "list all members")
	}
	// The client's endpoints come first: advertised addresses may be unreachable from here.
	statuses := make(map[uint64]*clientv3.StatusResponse)
	for _, endpoint := range c.endpoints() {
		switch status, err := c.status(ctx, endpoint); {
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
		c.checkMember(ctx, f, m, statuses[m.ID])
	}
	return nil
}

func (c *Client) endpoints() []string {
	if c.leaseClient == nil {
		return nil
	}
	return c.client.Endpoints()
}

func (c *Client) status(ctx context.Context, endpoint string) (*clientv3.StatusResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, 4*time.Second)
	defer cancel()
	if c.connector == nil {
		return c.client.Status(ctx, endpoint)
	}
	if _, addr, ok := strings.Cut(endpoint, "://"); ok {
		endpoint = addr
	}
	s, err := c.connector.dial(ctx, endpoint, endpoint)
	if err == nil {
		err = c.connector.verify(ctx, s)
	}
	if err != nil {
		return nil, err
	}
	res, err := pb.NewMaintenanceClient(s.ClientConn).Status(withToken(ctx, s.token), new(pb.StatusRequest))
	return (*clientv3.StatusResponse)(res), clientv3.ContextError(ctx, err)
}

// checkMember asks for the member's status if that is nil.
func (c *Client) checkMember(ctx context.Context, f *findings, m *pb.Member, status *clientv3.StatusResponse) {
	name := "member " + m.Name
	if len(m.ClientURLs) == 0 {
		f.warn(name+" has never started", "it counts for the quorum but cannot vote", fmt.Sprintf("start it, or: etcdctl member remove %x", m.ID))
		return
	}
	name += " at " + m.ClientURLs[0]
	if status == nil {
		var err error
		status, err = c.status(ctx, m.ClientURLs[0])
		if err != nil {
			f.warn(name+" is unreachable: "+err.Error(), "after one more failure there may be no quorum, and then no lock can be acquired or renewed", "start it, or check the network between this host and the member")
			return
		}
	}
	if status.Leader == 0 {
		f.grave(name+" has no leader", "without one no lock can be acquired or renewed", "check that a majority of the members is up and connected")
	}
	if quota := status.DbSizeQuota; quota == 0 {
		*f = append(*f, checkup.Unchecked("the free space of "+name, "etcd "+status.Version+" does not report its quota",
			fmt.Sprintf("compare its %d MB with --quota-backend-bytes", status.DbSize>>20)))
	} else if quota > 0 && status.DbSize > quota/10*8 {
		f.grave(fmt.Sprintf("%s: database uses %d MB of its %d MB quota", name, status.DbSize>>20, quota>>20), "at the quota no lock can be acquired; compaction frees space, but discards the history of all programs' keys",
			"etcdctl compact $(etcdctl endpoint status -w json | jq '.[0].Status.header.revision'), then etcdctl defrag on each member while it is a follower (etcdctl move-leader)")
	}
}

// checkAlarms also measures a write: the request for the alarms goes through the raft log.
func (c *Client) checkAlarms(ctx context.Context, f *findings) error {
	var alarms *clientv3.AlarmResponse
	trip, err := checkup.Trip(func() (err error) {
		alarms, err = c.hedge(ctx, new(Request), c.client.AlarmList)
		return err
	})
	if f.denied(err, "alarms and write latency", "alarm list") {
		return nil
	} else if err != nil {
		return err
	}
	for _, a := range alarms.Alarms {
		if a.Alarm == pb.AlarmType_NOSPACE {
			f.grave(fmt.Sprintf("member %x has a NOSPACE alarm", a.MemberID), "no lock can be acquired", "free space (etcdctl compact, and etcdctl defrag on each member while it is a follower), then: etcdctl alarm disarm")
		} else {
			f.grave(fmt.Sprintf("member %x has a %v alarm", a.MemberID, a.Alarm), "members may disagree on who holds a lock", "replace that member from a healthy one")
		}
	}
	if trip > 100*time.Millisecond {
		f.warn("a write takes "+trip.Round(time.Millisecond).String(), "each lock needs two writes. Slow disks also cause elections, which delay renewals",
			"use disks with an fsync latency below 10ms: see etcd_disk_wal_fsync_duration_seconds at /metrics")
	}
	*f = append(*f, checkup.Slow(trip, lock.DefaultTTL)...)
	if c.connector != nil {
		c.connector.checkFsync(ctx, f)
	}
	return nil
}

// checkFsync must follow several writes. It relies on a metric, because no request shows the flag.
func (c *connector) checkFsync(ctx context.Context, f *findings) {
	const why = "with that flag, a power cut can give a lock two holders and set fencing tokens back"
	// With the flag, a member still syncs twice when it creates its WAL, and once for each new segment.
	const initialSyncs, segmentBytes = 2, 64e6
	for _, r := range c.routes {
		if conn, _ := c.connOf(r); conn == nil {
			continue // reported with its member
		}
		metrics := c.readMetrics(ctx, r.endpoint)
		written, _ := metricOf(metrics, "etcd_disk_wal_write_bytes_total")
		if syncs, ok := metricOf(metrics, "etcd_disk_wal_fsync_duration_seconds_count"); !ok {
			*f = append(*f, checkup.Unchecked("whether "+r.endpoint+" runs with --unsafe-no-fsync, because its /metrics are unavailable", why, "look at its flags and environment"))
		} else if syncs <= initialSyncs+written/segmentBytes {
			f.grave(r.endpoint+" does not sync its writes, so it runs with --unsafe-no-fsync", why, "restart it without that flag and without ETCD_UNSAFE_NO_FSYNC")
		}
	}
}

// readMetrics returns the page /metrics of a client port, or "" if it is unavailable.
func (c *connector) readMetrics(ctx context.Context, endpoint string) string {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	scheme := "http"
	if c.config.TLS != nil {
		scheme = "https"
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, scheme+"://"+endpoint+"/metrics", nil)
	if err != nil {
		return ""
	}
	transport := &http.Transport{TLSClientConfig: c.config.TLS, DisableKeepAlives: true}
	if !c.direct {
		transport.Proxy = http.ProxyFromEnvironment
	}
	res, err := transport.RoundTrip(req)
	if err != nil {
		return ""
	}
	defer func() { _ = res.Body.Close() }()
	page, _ := io.ReadAll(io.LimitReader(res.Body, 4<<20))
	return string(page)
}

// metricOf returns the value of a metric without labels, from Prometheus' text format.
func metricOf(metrics, name string) (value float64, ok bool) {
	_, rest, _ := strings.Cut(metrics, "\n"+name+" ")
	text, _, complete := strings.Cut(rest, "\n")
	value, err := strconv.ParseFloat(text, 64)
	return value, complete && err == nil
}
