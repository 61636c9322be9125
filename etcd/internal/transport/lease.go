package transport

import (
	"context"
	"errors"
	mathrand "math/rand/v2"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/interlock-go/lock/internal/storekit/clusterpin"
)

// Grant requests a lease, and counts the request's copies in req. The servers may grant a longer
// TTL. A late copy can grant the lease again after it has ended. See also [Client.InDoubt].
//
// It does not use the client's call, which cannot choose the ID that makes a repeated request harmless.
func (c *Client) Grant(ctx context.Context, req *Request, ttl time.Duration) (*pb.LeaseGrantResponse, error) {
	id := mathrand.Int64N(1<<62) + 1
	res, err := c.hedge(ctx, req, func(ctx context.Context) (*pb.LeaseGrantResponse, error) {
		id := id
		if c.guard.servers() > 1 { // if two clusters had the lease, the wrong one could answer its keep-alives
			id = mathrand.Int64N(1<<62) + 1
		}
		res, err := c.sendGrant(ctx, id, int64(ttl/time.Second))
		if err != nil {
			return nil, err
		}
		return res, c.guard.checkHeader(res.Header)
	})
	if errors.Is(err, clusterpin.ErrForeign) && c.guard != nil { // only a transaction can tell that the cluster was replaced
		_ = c.checkRead(ctx)
	}
	if err != nil {
		return nil, ClassifyError(err)
	}
	if res.Header.GetRaftTerm() == 0 {
		return nil, errNoRaftTerm
	}
	c.term.Store(res.Header.RaftTerm)
	return res, nil
}

// sendGrant names the lease's ID if it can, so that a copy of the request does not grant a
// second one.
func (c *Client) sendGrant(ctx context.Context, id, seconds int64) (*pb.LeaseGrantResponse, error) {
	if c.leaseClient == nil {
		res, err := c.client.Grant(ctx, seconds)
		if err != nil {
			return nil, err
		}
		return &pb.LeaseGrantResponse{Header: res.ResponseHeader, ID: int64(res.ID), TTL: res.TTL}, nil
	}
	res, err := c.leaseClient.LeaseGrant(clientv3.WithRequireLeader(ctx), &pb.LeaseGrantRequest{TTL: seconds, ID: id})
	if err = clientv3.ContextError(ctx, err); !errors.Is(err, rpctypes.ErrLeaseExist) {
		return res, err
	}
	made, err := c.client.TimeToLive(ctx, clientv3.LeaseID(id)) // another copy made it
	if err != nil {
		return nil, err
	}
	if made.GrantedTTL == 0 { // it has ended, or a deposed leader does not know it
		return nil, rpctypes.ErrLeaseNotFound
	}
	return &pb.LeaseGrantResponse{Header: made.ResponseHeader, ID: id, TTL: made.GrantedTTL}, nil
}

// InDoubt reports whether a new lease may be from another cluster with the same ID. A write under
// the lease finds that out.
func (c *Client) InDoubt() bool {
	return c.guard.servers() > 1 && isRecent(c.guard.doubted.Load(), time.Minute)
}

// AddProof makes a lease, which req has granted, a proof of our cluster. With a user's client any
// cluster may have done that, so a transaction must have seen a key under the lease. Even so it is no
// proof if a server chose its ID, or if another copy of req may have taken that to another cluster.
func (c *Client) AddProof(id clientv3.LeaseID, ttl time.Duration, req *Request) {
	onlyHere := c.leaseClient != nil && req.Copies() == 1
	if c.guard == nil || c.guard.servers() > 1 || onlyHere {
		c.Pin.AddLease(int64(id), ttl)
	}
}

// Revoke tries for a short time to end a lease, with its keys.
func (c *Client) Revoke(ctx context.Context, id clientv3.LeaseID) {
	c.Pin.RemoveLease(int64(id))
	ctx, cancel := context.WithTimeout(ctx, max(2*time.Second, 3*c.latency.expected()))
	defer cancel()
	_, _ = c.hedge(ctx, new(Request), func(ctx context.Context) (*clientv3.LeaseRevokeResponse, error) {
		return c.client.Revoke(ctx, id)
	})
}

// TimeToLive asks how long a lease has left. GrantedTTL is 0 if the servers do not know the lease.
func (c *Client) TimeToLive(ctx context.Context, id clientv3.LeaseID) (*clientv3.LeaseTimeToLiveResponse, error) {
	return c.hedge(ctx, new(Request), func(ctx context.Context) (*clientv3.LeaseTimeToLiveResponse, error) {
		res, err := c.client.TimeToLive(ctx, id)
		for asked := 1; err == nil && res.GrantedTTL == 0 && asked < c.guard.servers(); asked++ { // another cluster does not know it
			res, err = c.client.TimeToLive(ctx, id)
		}
		if err != nil {
			return nil, err
		}
		return res, c.guard.checkHeader(res.ResponseHeader)
	})
}
