package transport

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/interlock-go/lock/internal/base/backoff"
	"github.com/interlock-go/lock/internal/storekit/clusterpin"
)

// guard keeps a user's client to the pinned cluster. That client chooses the server of each
// request, so every transaction is conditional on the marker, and a request that another cluster
// has answered is repeated. A Client with a connector has a nil guard.
type guard struct {
	client   *clientv3.Client
	prefix   string
	pin      clusterpin.Pin
	revision atomic.Int64 // of the pinned cluster's last answer

	disproved atomic.Pointer[time.Time] // when followMarker last found nothing
	doubted   atomic.Pointer[time.Time] // when an answer last suggested a foreign server
}

func isRecent(t *time.Time, d time.Duration) bool { return t != nil && time.Since(*t) < d }

// servers returns how many endpoints the requests take turns on without being verified.
func (g *guard) servers() int {
	if g == nil || g.client.ActiveConnection() == nil {
		return 1
	}
	return max(len(g.client.Endpoints()), 1)
}

// chooseCluster pins the cluster of a user's client.
func (c *Client) chooseCluster(ctx context.Context) error {
	for attempt := 1; ; attempt++ {
		id, err := c.sampleServers(ctx)
		if errors.Is(err, clusterpin.ErrMixed) && attempt < 3 { // another Locker may just have written the marker
			continue
		} else if err != nil {
			return err
		}
		c.Pin.Set(id)
		// Servers without a marker may belong to different clusters, so ask again after writing one.
		if err := c.EnsureMarker(ctx); err != nil || c.Pin.ID() == id || attempt > 10 {
			return err
		}
	}
}

// sampleServers reads the marker until most endpoints have shown the same cluster, or for clusterpin.TieWait.
func (c *Client) sampleServers(ctx context.Context) (string, error) {
	type server struct {
		member   uint64
		identity string
	}
	g := c.guard
	seen := make(map[server]string)
	var first time.Time
	for reads := 1; ; reads++ {
		res, err := c.hedge(ctx, &Request{probe: true}, func(ctx context.Context) (*clientv3.GetResponse, error) {
			return c.client.Get(ctx, markerKey(g.prefix))
		})
		if err != nil {
			return "", ClassifyError(cannotRead(c.prefix, err))
		}
		if res.Header.GetRaftTerm() == 0 {
			return "", errNoRaftTerm
		}
		if reads == 1 {
			first = time.Now()
		}
		identity := identityOf(res.Header, res.Kvs)
		seen[server{res.Header.GetMemberId(), identity}] = identity
		silent := make([]string, max(g.servers()-len(seen), 0))
		id, majority, err := clusterpin.Choose(slices.AppendSeq(silent, maps.Values(seen)))
		if id == identity {
			g.revision.Store(res.Header.GetRevision())
		}
		tieIsFinal := time.Since(first) >= clusterpin.TieWait || len(seen) >= g.servers()
		if majority || reads >= g.servers() && tieIsFinal {
			return id, err
		}
		if reads >= g.servers() { // the other connections may not be ready
			backoff.Sleep(ctx, min(time.Since(first), clusterpin.TieWait/10))
		}
	}
}

// errRepinned means that a transaction did nothing, because it asked for an earlier marker.
var errRepinned = errors.New("the cluster's marker key has changed")

// skipForeign sends a request again while its answer may be that of another cluster. An error
// does not say whose it is.
func (g *guard) skipForeign[T any](ctx context.Context, send func(context.Context) (T, error)) (T, error) {
	for attempt := 1; ; attempt++ {
		res, err := send(ctx)
		if err == nil || g == nil {
			return res, err
		}
		if needsLogin(err) && g.client.Token != "" {
			err = fmt.Errorf("%w: %w", errConfigToken, err)
		}
		if errors.Is(err, clusterpin.ErrForeign) || errors.Is(err, rpctypes.ErrLeaseNotFound) {
			g.doubted.Store(new(time.Now()))
		}
		tryOtherServer := isRejection(err) && attempt <= 4*(g.servers()-1)
		tryNewPin := errors.Is(err, errRepinned) && attempt < 10
		if !tryOtherServer && !tryNewPin {
			return res, err
		}
	}
}

// checkHeader refuses the answer of a cluster with another ID.
func (g *guard) checkHeader(header *pb.ResponseHeader) error {
	if g == nil {
		return nil
	}
	if pinned := g.pin.ID(); pinned != "" && identityOf(header, nil) != withoutMarker(pinned) {
		return g.pin.Explain(clusterpin.ErrForeign)
	}
	return nil
}

// commitOnce sends one copy of a transaction. With a guard it does nothing in a cluster without the marker.
func (c *Client) commitOnce(ctx context.Context, t Txn) (*clientv3.TxnResponse, error) {
	g := c.guard
	if g == nil {
		res, err := c.client.Txn(ctx).If(t.If...).Then(t.Then...).Else(t.Else...).Commit()
		if err == nil {
			c.connector.revision.Store(res.Header.GetRevision())
		}
		return res, err
	}
	pinned := g.pin.ID()
	marked := hasMarker(g.prefix, pinned)
	// Nesting the whole transaction would make etcd treat a read as a write.
	otherwise := append(slices.Clone(t.Else), clientv3.OpGet(markerKey(g.prefix)))
	for i, op := range t.Else {
		if !op.IsGet() {
			otherwise[i] = clientv3.OpTxn([]clientv3.Cmp{marked}, []clientv3.Op{op}, nil)
		}
	}
	res, err := c.client.Txn(ctx).If(append(slices.Clip(t.If), marked)...).Then(t.Then...).Else(otherwise...).Commit()
	if err != nil {
		return nil, err
	}
	id := identityOf(res.Header, nil) + strings.TrimPrefix(pinned, withoutMarker(pinned))
	if last := len(t.Else); !res.Succeeded {
		id = identityOf(res.Header, res.Responses[last].GetResponseRange().GetKvs())
		res.Responses = res.Responses[:last]
	}
	if id != pinned {
		return nil, g.handleOther(ctx, res.Header, pinned, id)
	}
	if g.pin.Check(id) == nil {
		g.revision.Store(res.Header.Revision)
	}
	return res, nil
}

// handleOther returns the error for a transaction that asked for the identity pinned, and met id.
func (g *guard) handleOther(ctx context.Context, header *pb.ResponseHeader, pinned, id string) error {
	// A cluster that is behind ours is new or restored. With two endpoints, followMarker would take
	// each turn of the right one if it did not pause.
	if withoutMarker(id) == withoutMarker(pinned) && header.GetRevision() >= g.revision.Load() && !isRecent(g.disproved.Load(), time.Second) {
		if err := g.followMarker(ctx, pinned); err != nil {
			return err
		}
	}
	if g.pin.ID() != pinned {
		return errRepinned
	}
	g.pin.FollowMember(header.GetMemberId(), id, g.servers())
	return g.pin.Explain(clusterpin.ErrForeign)
}

// followMarker pins a marker that was written or deleted in the pinned cluster. It knows that cluster
// by a lease, or else by the marker in its history. An error leaves the question open.
func (g *guard) followMarker(ctx context.Context, pinned string) error {
	now, err := identifyByLease(ctx, g.client, g.prefix, &g.pin)
	if now == "" && err == nil {
		var res *clientv3.TxnResponse
		res, err = g.client.Txn(ctx).Then(clientv3.OpGet(markerKey(g.prefix), clientv3.WithRev(g.revision.Load())), clientv3.OpGet(markerKey(g.prefix))).Commit()
		if err == nil && identityOf(res.Header, res.Responses[0].GetResponseRange().GetKvs()) == pinned {
			now = identityOf(res.Header, res.Responses[1].GetResponseRange().GetKvs())
		}
	}
	switch {
	case err != nil && !errors.Is(err, rpctypes.ErrCompacted) && !errors.Is(err, rpctypes.ErrFutureRev):
		return err
	case now != pinned && withoutMarker(now) == withoutMarker(pinned):
		g.pin.Update(pinned, now)
	default:
		g.disproved.Store(new(time.Now()))
	}
	return nil
}
