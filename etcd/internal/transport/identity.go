package transport

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"strconv"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/interlock-go/lock/internal/storekit/clusterpin"
)

// A cluster's identity is "ID/marker", or "ID" until a Locker can write the marker. The ID alone
// is not enough: etcd derives it from the first members' peer URLs and the cluster token, so
// clusters that were set up alike share it. The marker, a random value under the prefix, is not
// enough either: a snapshot copies it.

func markerKey(prefix string) string { return prefix + "~cluster" }

// EpochKey returns a lease's own key. Writing it does no harm to the other keys under the lease.
func EpochKey(prefix string, id clientv3.LeaseID) string {
	return prefix + "~" + strconv.FormatInt(int64(id), 16)
}

func identityOf(header *pb.ResponseHeader, marker []*mvccpb.KeyValue) string {
	id := strconv.FormatUint(header.GetClusterId(), 16)
	if len(marker) > 0 {
		id += "/" + string(marker[0].Value)
	}
	return id
}

func isMarked(identity string) bool { return strings.Contains(identity, "/") }

func withoutMarker(identity string) string {
	id, _, _ := strings.Cut(identity, "/")
	return id
}

// hasMarker is the condition that a cluster has the marker of identity, or none if that has none.
func hasMarker(prefix, identity string) clientv3.Cmp {
	if _, marker, ok := strings.Cut(identity, "/"); ok {
		return clientv3.Compare(clientv3.Value(markerKey(prefix)), "=", marker)
	}
	return clientv3.Compare(clientv3.CreateRevision(markerKey(prefix)), "=", 0)
}

// createMarker writes the marker if there is none, and returns the cluster's identity. If one of
// ops fails, nothing is written.
func createMarker(ctx context.Context, kv clientv3.KV, prefix string, ops ...clientv3.Op) (string, error) {
	ops = append(ops, clientv3.OpGet(markerKey(prefix)))
	res, err := kv.Txn(clientv3.WithRequireLeader(ctx)).If(hasMarker(prefix, "")).
		Then(append([]clientv3.Op{clientv3.OpPut(markerKey(prefix), rand.Text())}, ops...)...).Else(ops...).Commit()
	if err != nil {
		return "", err
	}
	return identityOf(res.Header, res.Responses[len(res.Responses)-1].GetResponseRange().GetKvs()), nil
}

// identifyByLease returns the identity of a server that has one of our leases, or else "". Only a
// write can test a lease in the same request, and so at the same server, that reads the marker.
func identifyByLease(ctx context.Context, kv clientv3.KV, prefix string, pin *clusterpin.Pin) (string, error) {
	for _, id := range pin.Leases() {
		put := clientv3.OpPut(EpochKey(prefix, clientv3.LeaseID(id)), "", clientv3.WithLease(clientv3.LeaseID(id)))
		if identity, err := createMarker(ctx, kv, prefix, put); !IsRefused(err) {
			return identity, err
		}
	}
	return "", nil
}

// EnsureMarker writes a marker that Open could not write, or that is known to be deleted.
func (c *Client) EnsureMarker(ctx context.Context) error {
	pinned := c.Pin.ID()
	if isMarked(pinned) || c.connector != nil && c.connector.readOnly {
		return nil
	}
	id, err := c.hedge(ctx, new(Request), func(ctx context.Context) (string, error) {
		id, err := createMarker(ctx, c.client, c.prefix)
		if err == nil && withoutMarker(id) != pinned {
			err = clusterpin.ErrForeign
		}
		return id, err
	})
	if err == nil {
		c.Pin.Update(pinned, id)
	} else if !IsRefused(err) { // otherwise the next write is refused too
		return ClassifyError(err)
	}
	return nil
}

// Repin pins the marker that our cluster has now.
func (c *Client) Repin(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, max(maxSilence, 3*c.latency.expected()))
	defer cancel()
	pinned := c.Pin.ID()
	res, err := c.Get(ctx, markerKey(c.prefix))
	if err != nil {
		return err
	}
	c.Pin.Update(pinned, identityOf(res.Header, res.Kvs))
	return c.EnsureMarker(ctx)
}

func (s *serverConn) kv() clientv3.KV {
	return clientv3.NewKVFromKVClient(pb.NewKVClient(s.ClientConn), nil)
}

// clusterID returns the identity without the marker. An empty transaction needs no login.
func (s *serverConn) clusterID(ctx context.Context) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, RequestTimeout)
	defer cancel()
	res, err := s.kv().Txn(ctx).Commit()
	if err != nil {
		return "", err
	}
	return identityOf(res.Header, nil), nil
}

// identify reads the identity of a new connection's server. It needs no quorum if there is a marker.
func (c *connector) identify(ctx context.Context, s *serverConn) (string, error) {
	var res *clientv3.GetResponse
	err := c.logins.tryTokens(ctx, s, func(ctx context.Context) (err error) {
		res, err = s.kv().Get(ctx, markerKey(c.prefix), clientv3.WithSerializable())
		return err
	})
	if err == nil && len(res.Kvs) == 0 && !c.readOnly { // this member may lag
		ctx, cancel := context.WithTimeout(withToken(ctx, s.token), RequestTimeout)
		defer cancel()
		res, err = s.kv().Get(clientv3.WithRequireLeader(ctx), markerKey(c.prefix))
	}
	switch {
	case errors.Is(err, rpctypes.ErrPermissionDenied) && c.readOnly && !isMarked(c.pin.ID()): // Checkup reports it
		return s.clusterID(ctx)
	case errors.Is(err, rpctypes.ErrPermissionDenied):
		return "", cannotRead(c.prefix, err)
	case err != nil:
		return "", err
	case res.Header.GetRaftTerm() == 0 && len(res.Kvs) == 0 && !c.readOnly: // an emulation could not write the marker
		return "", errNoRaftTerm
	}
	return identityOf(res.Header, res.Kvs), nil
}

// identifyAtOurID is identify, but a cluster with another ID gets neither token nor password.
func (c *connector) identifyAtOurID(ctx context.Context, s *serverConn) (string, error) {
	if c.logins.user != "" {
		if id, err := s.clusterID(ctx); id != withoutMarker(c.pin.ID()) && !IsRefused(err) {
			return id, err
		}
	}
	return c.identify(ctx, s)
}

// verify checks that the server of a new connection belongs to the pinned cluster.
func (c *connector) verify(ctx context.Context, s *serverConn) error {
	pinned := c.pin.ID()
	seen := c.revision.Load()
	id, err := c.identifyAtOurID(ctx, s)
	switch {
	case err != nil:
		return err
	case id == pinned, withoutMarker(id) != withoutMarker(pinned):
	case c.pin.Reachable() && c.repin(ctx) == nil: // better than a lease, which a copy of our data has too
	case !isMarked(pinned) && !c.pin.Reachable():
		c.pin.Update(pinned, id)
	default:
		ctx, cancel := context.WithTimeout(withToken(ctx, s.token), RequestTimeout)
		defer cancel()
		res, err := s.kv().Get(clientv3.WithRequireLeader(ctx), markerKey(c.prefix))
		if err != nil || res.Header.Revision < seen { // a restored snapshot has our leases, but is behind
			return cmp.Or(err, clusterpin.ErrForeign)
		}
		id, err = identifyByLease(ctx, s.kv(), c.prefix, &c.pin)
		if id == "" {
			return cmp.Or(err, clusterpin.ErrForeign)
		}
		c.pin.Update(pinned, id)
	}
	return c.pin.Check(id)
}
