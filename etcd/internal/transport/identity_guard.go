package transport

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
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
	client    *clientv3.Client
	markerKey string
	pin       clusterpin.Pin
	revision  atomic.Int64 // of the pinned cluster's last answer

	mu      sync.Mutex
	foreign map[uint64]string // the identities of the members that have answered since then, by their IDs
	checked time.Time         // when followMarker last found nothing
	doubted time.Time         // when an answer last suggested a foreign server
}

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
		c.pin.Set(id)
		// Servers without a marker may belong to different clusters, so ask again after writing one.
		if err := c.ensureMarker(ctx); err != nil || c.pin.ID() == id || attempt > 10 {
			return err
		}
	}
}

// sampleServers reads the marker until most endpoints have shown the same cluster, or for tieWait.
func (c *Client) sampleServers(ctx context.Context) (string, error) {
	type server struct {
		member   uint64
		identity string
	}
	g, seen := c.guard, make(map[server]string)
	var first time.Time
	for reads := 1; ; reads++ {
		res, err := hedge(ctx, c, &Request{probe: true}, func(ctx context.Context) (*clientv3.GetResponse, error) {
			return c.client.Get(ctx, g.markerKey)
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
		id, majority, err := clusterpin.Choose(g.forEachServer(slices.Collect(maps.Values(seen))))
		if id == identity {
			g.revision.Store(res.Header.GetRevision())
		}
		if majority || reads >= g.servers() && (time.Since(first) >= tieWait || len(seen) >= g.servers()) {
			return id, err
		}
		if reads >= g.servers() { // the other connections may not be ready
			backoff.Sleep(ctx, min(time.Since(first), tieWait/10))
		}
	}
}

// forEachServer adds an empty identity for each endpoint that has not answered.
func (g *guard) forEachServer(ids []string) []string {
	return append(ids, make([]string, max(g.servers()-len(ids), 0))...)
}

// errRepinned means that a transaction did nothing, because it asked for an earlier marker.
var errRepinned = errors.New("the cluster's marker key has changed")

// skipForeign sends a request again while its answer may be that of another cluster. An error
// does not say whose it is.
func skipForeign[T any](ctx context.Context, g *guard, send func(context.Context) (T, error)) (T, error) {
	for attempt := 1; ; attempt++ {
		res, err := send(ctx)
		if err == nil || g == nil {
			return res, err
		}
		if errors.Is(err, clusterpin.ErrForeign) || errors.Is(err, rpctypes.ErrLeaseNotFound) {
			g.doubt()
		}
		if again := isRejection(err) && attempt <= 4*(g.servers()-1) || errors.Is(err, errRepinned) && attempt < 10; !again {
			return res, err
		}
	}
}

func (g *guard) doubt() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.doubted = time.Now()
}

// inDoubt reports whether one of several endpoints may have led to another cluster lately.
func (g *guard) inDoubt() bool {
	if g.servers() == 1 {
		return false
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	return time.Since(g.doubted) < time.Minute
}

// checkHeader refuses the answer of a cluster with another ID.
func (g *guard) checkHeader(header *pb.ResponseHeader) error {
	if g == nil {
		return nil
	}
	if pinned := g.pin.ID(); pinned != "" && identityOf(header, nil) != withoutMarker(pinned) {
		return clusterpin.ErrForeign
	}
	return nil
}

// commitOnce sends one copy of a transaction. With a guard it does nothing in a cluster without the marker.
func (c *Client) commitOnce(ctx context.Context, t Txn) (*clientv3.TxnResponse, error) {
	g := c.guard
	if g == nil {
		return c.client.Txn(ctx).If(t.If...).Then(t.Then...).Else(t.Else...).Commit()
	}
	pinned := g.pin.ID()
	marked := clientv3.Compare(clientv3.CreateRevision(g.markerKey), "=", 0)
	if _, marker, ok := strings.Cut(pinned, "/"); ok {
		marked = clientv3.Compare(clientv3.Value(g.markerKey), "=", marker)
	}
	// Nesting the whole transaction would make etcd treat a read as a write.
	otherwise := append(slices.Clone(t.Else), clientv3.OpGet(g.markerKey))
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
		return nil, g.handleOther(ctx, res.Header.GetMemberId(), id)
	}
	if g.pin.Check(id) == nil {
		g.revision.Store(res.Header.Revision)
		g.mu.Lock()
		defer g.mu.Unlock()
		g.foreign = nil
	}
	return res, nil
}

// handleOther returns the error for a transaction that a member with the identity id has answered.
func (g *guard) handleOther(ctx context.Context, member uint64, id string) error {
	pinned := g.pin.ID()
	if id == pinned || withoutMarker(id) == withoutMarker(pinned) && g.followMarker(ctx, pinned) {
		return errRepinned
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.foreign == nil {
		g.foreign = make(map[uint64]string)
	}
	g.foreign[member] = id
	g.pin.Miss()
	if g.pin.Follow(g.forEachServer(slices.Collect(maps.Values(g.foreign)))) {
		g.foreign = nil
	}
	return clusterpin.ErrForeign
}

// followMarker pins a marker that was written or deleted in the pinned cluster, which it knows by
// its history. It reports whether there was one.
func (g *guard) followMarker(ctx context.Context, pinned string) (found bool) {
	g.mu.Lock()
	checked := g.checked
	g.mu.Unlock()
	if time.Since(checked) < time.Second { // with two endpoints, this request would take each turn of the right one
		return false
	}
	defer func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		if !found {
			g.checked = time.Now()
		}
	}()
	res, err := g.client.Txn(ctx).Then(clientv3.OpGet(g.markerKey, clientv3.WithRev(g.revision.Load())), clientv3.OpGet(g.markerKey)).Commit()
	if err != nil {
		return false
	}
	then, now := identityOf(res.Header, res.Responses[0].GetResponseRange().GetKvs()), identityOf(res.Header, res.Responses[1].GetResponseRange().GetKvs())
	if then != pinned || now == pinned {
		return false
	}
	g.pin.Set(now)
	return true
}
