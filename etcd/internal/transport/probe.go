package transport

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/connectivity"

	"github.com/interlock-go/lock/driver"
)

// grpc-proxy does not forward keep-alives. It renews a lease on its own schedule and answers
// with the next result. That can take a third of the TTL, and the renewal can be older than
// the request, so a holder cannot tell how long its lease lasts.
var errGRPCProxy = fmt.Errorf("%w: the endpoint answers like an etcd grpc-proxy, which does not forward lease renewals; connect to the members, or use a TCP proxy such as etcd gateway", driver.ErrUnsupported)

var errNoRaftTerm = fmt.Errorf("%w: the server reports no raft term, so renewals cannot be confirmed; use etcd itself, not an emulation such as kine", driver.ErrUnsupported)

// listMembers needs no quorum. It returns errGRPCProxy if a proxy made up the list.
func (c *Client) listMembers(ctx context.Context) (*clientv3.MemberListResponse, error) {
	list, err := c.hedge(ctx, &Request{probe: true}, func(ctx context.Context) (list *clientv3.MemberListResponse, err error) {
		defer func() {
			if err == nil && list.Header != nil {
				err = c.guard.checkHeader(list.Header)
			}
		}()
		return c.client.MemberList(ctx, clientv3.WithSerializable())
	})
	if err == nil && list.Header == nil {
		return nil, errGRPCProxy
	}
	return list, err
}

// Probe refuses grpc-proxy, and returns the faults that the cluster survives thanks to several
// members. It ignores other errors: no request needs the member list.
func (c *Client) Probe(ctx context.Context) (survives driver.Faults, err error) {
	if c.client.Cluster == nil {
		return 0, nil
	}
	list, err := c.listMembers(ctx)
	if errors.Is(err, errGRPCProxy) {
		return 0, err
	}
	if err == nil && len(voters(list)) >= 3 && !c.reachesOneMember(list) {
		survives = driver.FaultServer | driver.FaultPartition
	}
	return survives, nil
}

func voters(list *clientv3.MemberListResponse) []*pb.Member {
	return slices.DeleteFunc(slices.Clone(list.Members), func(m *pb.Member) bool { return m.IsLearner })
}

// reachesOneMember reports whether the only endpoint is the address of one member. Any other
// may be a load balancer, or a name for several.
func (c *Client) reachesOneMember(list *clientv3.MemberListResponse) bool {
	endpoints := c.endpoints()
	if len(endpoints) != 1 {
		return false
	}
	isEndpoint := func(url string) bool { return url == endpoints[0] || strings.HasSuffix(url, "://"+endpoints[0]) }
	members := 0
	for _, m := range list.Members {
		if slices.ContainsFunc(m.ClientURLs, isEndpoint) {
			members++
		}
	}
	return members == 1
}

// ping fails as soon as a user's client can make no connection, with the cause. The client's own
// calls would wait.
func (c *Client) ping(ctx context.Context) error {
	conn := c.client.ActiveConnection()
	if conn == nil || conn.GetState() == connectivity.Ready {
		return nil
	}
	_, err := c.hedge(ctx, &Request{probe: true}, func(ctx context.Context) (*pb.RangeResponse, error) {
		res, err := pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: []byte(c.prefix), Serializable: true})
		return res, clientv3.ContextError(ctx, err)
	})
	if IsRefused(err) { // the key is outside the client's namespace
		return nil
	}
	return ClassifyError(err)
}
