package transport

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"strconv"
	"strings"
	"time"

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

// createMarker writes the marker if there is none, and returns the cluster's identity.
func createMarker(ctx context.Context, kv clientv3.KV, key string) (string, error) {
	res, err := kv.Txn(clientv3.WithRequireLeader(ctx)).If(clientv3.Compare(clientv3.CreateRevision(key), "=", 0)).
		Then(clientv3.OpPut(key, rand.Text()), clientv3.OpGet(key)).Else(clientv3.OpGet(key)).Commit()
	if err != nil {
		return "", err
	}
	return identityOf(res.Header, res.Responses[len(res.Responses)-1].GetResponseRange().GetKvs()), nil
}

// PinFor prepares for a lease of ttl on which somebody will rely. The cluster gets its marker, and
// must from now on be unreachable for at least ttl before another one can take its place.
func (c *Client) PinFor(ctx context.Context, ttl time.Duration) error {
	c.pin.UseTTL(ttl)
	return c.ensureMarker(ctx)
}

// ensureMarker writes a marker that Open could not write, or that was deleted.
func (c *Client) ensureMarker(ctx context.Context) error {
	pinned := c.pin.ID()
	if isMarked(pinned) {
		return nil
	}
	id, err := hedge(ctx, c, new(Request), func(ctx context.Context) (string, error) {
		id, err := createMarker(ctx, c.client, markerKey(c.prefix))
		if err == nil && withoutMarker(id) != pinned {
			err = clusterpin.ErrForeign
		}
		return id, err
	})
	if err == nil {
		c.pin.Set(id)
	} else if !IsRefused(err) { // otherwise the next write is refused too
		return ClassifyError(err)
	}
	return nil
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
		res, err = s.kv().Get(ctx, c.markerKey, clientv3.WithSerializable())
		return err
	})
	if err == nil && len(res.Kvs) == 0 && !c.readOnly { // this member may lag
		ctx, cancel := context.WithTimeout(withToken(ctx, cmp.Or(s.token, c.logins.current())), RequestTimeout)
		defer cancel()
		res, err = s.kv().Get(clientv3.WithRequireLeader(ctx), c.markerKey)
	}
	switch {
	case errors.Is(err, rpctypes.ErrPermissionDenied) && c.readOnly && !isMarked(c.pin.ID()): // Checkup reports it
		return s.clusterID(ctx)
	case errors.Is(err, rpctypes.ErrPermissionDenied):
		return "", cannotRead(strings.TrimSuffix(c.markerKey, markerKey("")), err)
	case err != nil:
		return "", err
	case res.Header.GetRaftTerm() == 0 && len(res.Kvs) == 0 && !c.readOnly: // an emulation could not write the marker
		return "", errNoRaftTerm
	}
	return identityOf(res.Header, res.Kvs), nil
}

// verify checks that the server of a new connection belongs to the pinned cluster.
func (c *connector) verify(ctx context.Context, s *serverConn) error {
	pinned := c.pin.ID()
	if c.logins.user != "" { // a cluster with another ID gets neither token nor password
		switch id, err := s.clusterID(ctx); {
		case err == nil && id != withoutMarker(pinned):
			return clusterpin.ErrForeign
		case err != nil && !IsRefused(err):
			return err
		}
	}
	id, err := c.identify(ctx, s)
	if err != nil {
		return err
	}
	if id != pinned && withoutMarker(id) == withoutMarker(pinned) { // the marker may have been written or deleted since
		if c.connected() {
			c.rereadMarker(ctx)
		} else if !isMarked(pinned) {
			c.pin.Set(id)
		}
	}
	return c.pin.Check(id)
}

// rereadMarker pins the identity that a verified connection reports.
func (c *connector) rereadMarker(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, RequestTimeout)
	defer cancel()
	var res pb.RangeResponse
	if c.invoke(ctx, "/etcdserverpb.KV/Range", &pb.RangeRequest{Key: []byte(c.markerKey)}, &res, nil, nil) == nil {
		c.pin.Set(identityOf(res.Header, res.Kvs))
	}
}
