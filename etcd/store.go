package etcd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/etcd/internal/transport"
	"github.com/interlock-go/lock/internal/base/tasks"
	"github.com/interlock-go/lock/internal/contract"
	"github.com/interlock-go/lock/internal/storekit/checkup"
)

type store struct {
	client        *transport.Client
	survives      driver.Faults // thanks to several members
	prefix        string
	minTTL        time.Duration // the servers' shortest lease
	lockLeases    *leases
	waitLeases    *leases // of waiting keys
	lastWaitLease atomic.Pointer[lease]
	uncontended   atomic.Int64 // how many locks were free since a claim last had a place in a queue
	keys          keyCache
	urlFindings   []checkup.Finding

	open       context.Context // ends when Close begins
	beginClose context.CancelFunc
	life       context.Context // ends with the store
	end        context.CancelFunc
	ending     tasks.Group // revocations, for which Close waits first
	bg         tasks.Group
}

var (
	_ contract.Pipelined  = (*store)(nil)
	_ contract.Limited    = (*store)(nil)
	_ contract.TTLLimited = (*store)(nil)
	_ contract.Prober     = (*store)(nil)
	_ checkup.Patient     = (*store)(nil)
)

// maxBatch is how many claims share a transaction. It may have 128 operations, and each claim
// needs several.
const maxBatch = 60

// storeOnClient returns a store that uses a user's client.
func storeOnClient(ctx context.Context, client *clientv3.Client, o Options) (*store, error) {
	if ctx == nil {
		return nil, fmt.Errorf("%w: nil context", lock.ErrInvalid)
	}
	if client == nil {
		return nil, fmt.Errorf("%w: nil client", lock.ErrInvalid)
	}
	if err := o.check(); err != nil {
		return nil, err
	}
	if client.KV == nil || client.Lease == nil || client.Watcher == nil {
		return nil, fmt.Errorf("%w: client has no connection", lock.ErrInvalid)
	}
	wrapped, err := transport.Wrap(ctx, client, o.keyPrefix())
	if err != nil {
		return nil, err
	}
	return startStore(ctx, wrapped, o)
}

// newStore returns a store that owns client. It sends no request.
func newStore(client *transport.Client, o Options) *store {
	st := &store{client: client, minTTL: waitTTL, prefix: o.keyPrefix()}
	st.lockLeases = st.pool(maxTTLs)
	st.waitLeases = st.pool(1)
	st.open, st.beginClose = context.WithCancel(context.Background())
	st.life, st.end = context.WithCancel(context.Background())
	return st
}

// startStore returns a store that is ready for locks, or else closes client.
func startStore(ctx context.Context, client *transport.Client, o Options) (*store, error) {
	st := newStore(client, o)
	if err := st.start(ctx); err != nil {
		go st.Close() //nolint:errcheck // it waits for the end of what was granted
		return nil, err
	}
	return st, nil
}

// start checks the servers, finds their minimum TTL, and prepares for renewals.
func (st *store) start(ctx context.Context) error {
	probe := make(chan error, 1)
	st.bg.Go(func() {
		var err error
		st.survives, err = st.client.Probe(ctx)
		probe <- err
	})
	// If the TTL is too short for the servers, they grant a longer lease, and say so.
	first, err := st.waitLeases.Enter(ctx, waitTTL)
	for tries := 1; errors.Is(err, rpctypes.ErrLeaseNotFound) && tries < 3; tries++ { // it expired before the answer came
		first, err = st.waitLeases.Enter(ctx, waitTTL)
	}
	if err == nil {
		st.minTTL = first.ttl
		st.waitLeases.Leave(first)
		st.lastWaitLease.Store(first)
	} else if !errors.Is(err, rpctypes.ErrNoSpace) { // Acquire waits for space, and checks its TTL then
		return err
	}
	if err := cmp.Or(<-probe, transport.ClassifyError(ctx.Err())); err != nil {
		return err
	}
	st.client.OpenKeepAliveStream(ctx) // the first renewal cannot wait for it
	return nil
}

// Traits implements [driver.Store].
func (st *store) Traits() driver.Traits {
	return driver.Traits{
		Guarantees: driver.Guarantees{
			Backend: "etcd", Fencing: driver.FencingConsensus, Ends: driver.EndsClock,
			MinTTL: st.minTTL, MaxTTL: maxTTL, FIFO: true, Shared: true, Slots: true,
			Records: true, Detach: true, Watch: true,
			Survives: driver.FaultRestart | driver.FaultClock | st.survives,
		},
		Slack:   slack,
		TTLStep: time.Second,
		Batch:   maxBatch,
		Calls:   1, // requests that come meanwhile wait for the servers' disks anyway

		SameName: false, // exclusion depends on this: see txn
	}
}

// DistinctTTLs returns how many different TTLs can be in use at a time. Each needs a lease.
func (*store) DistinctTTLs() int { return maxTTLs }

// MaxCalls returns how many calls may be under way to distant servers. gRPC sends them over
// one connection.
func (*store) MaxCalls(string) int { return 32 }

// Do implements [driver.Store]. One transaction takes or frees the locks of all claims.
// Another follows for claims that the first could not settle. The Data of a claim that has
// something at the servers is its [claimState].
func (st *store) Do(ctx context.Context, claims []*driver.Claim) {
	if claims[0].Op == driver.Renew {
		st.renew(ctx, claims)
		return
	}
	defer st.forget(claims)
	var wg sync.WaitGroup
	defer wg.Wait()
	for range 10 { // claims for slots that come at once may need several
		var ready, ended []*driver.Claim
		for _, c := range claims {
			switch {
			case c.Op == driver.Take && hasEnded(c):
				ended = append(ended, c)
			case c.Op == driver.Take && !st.prepareAcquire(ctx, c):
			case c.Data == nil || c.Data.(*claimState).reuse == keyRecycled:
				c.State = driver.Gone
			case c.Op == driver.Free && c.Keep > 0:
				wg.Go(func() { st.releaseWithMinHold(ctx, c) })
			default:
				ready = append(ready, c)
			}
		}
		if len(ended) > 0 {
			wg.Go(func() { st.releaseExpired(ctx, ended) })
		}
		if len(ready) == 0 {
			return
		}
		claims = st.exchange(ctx, ready)
	}
	for _, c := range claims {
		c.Answer = driver.Answer{Err: errUnsettled}
	}
}

// Probe implements [contract.Prober], since a lock's revisions take space until a compaction. The
// servers replicate a write whose condition is false, and check its rights and their quota.
func (st *store) Probe(ctx context.Context) error {
	key := st.queueOf(contract.CheckName(0))
	never := clientv3.Compare(clientv3.Version(key), "<", 0)
	_, err := st.txn(ctx, new(transport.Request), part{If: []clientv3.Cmp{never}, Then: []clientv3.Op{clientv3.OpPut(key, "")}})
	return transport.ClassifyError(err)
}

// Checkup implements [checkup.Patient].
func (st *store) Checkup(ctx context.Context) ([]checkup.Finding, error) {
	found, err := st.client.Checkup(ctx)
	return append(found, st.urlFindings...), err
}

// Warnings returns those about the URL.
func (st *store) Warnings() []string { return checkup.Warnings(st.urlFindings) }

// Close revokes the leases, and closes the connections of a URL. If a lock was not
// freed because its work may still run, its lease is left to expire.
func (st *store) Close() error {
	st.beginClose()
	st.lockLeases.Close()
	st.waitLeases.Close()
	st.ending.Close()
	st.end()
	defer st.bg.Close() // its tasks may wait for requests, which end with the client
	return st.client.Close()
}
