package benchmarks

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/etcd"
	"github.com/interlock-go/lock/internal/harness/testserver"
)

var (
	// etcdBare is a transaction that makes a key under a lease, and a
	// delete. It cannot wait.
	etcdBare   = contestant{name: "bare: a transaction and a delete", open: openEtcdBare, endless: true}
	etcdDelete = contestant{name: "bare: a delete", open: openEtcdBare, endless: true, once: deleteOnce}
	etcdOurs   = contestant{name: interlock.name, open: func(ctx context.Context, addr string, o options) (client, error) {
		c, err := newEtcd(addr)
		if err != nil {
			return nil, err
		}
		l, err := etcd.New(ctx, c, etcd.Options{}, lock.TTL(o.ttl))
		return lockerClient{l, c.Close}, err
	}}
	etcdEndless = contestant{name: interlockEndless.name, open: etcdOurs.open, endless: true}
	etcdMutex   = contestant{name: "concurrency.Mutex", open: func(_ context.Context, addr string, o options) (client, error) {
		c, err := newEtcd(addr)
		if err != nil {
			return nil, err
		}
		s, err := concurrency.NewSession(c, concurrency.WithTTL(int(o.ttl.Seconds())))
		return mutexClient{c, s}, err
	}}

	etcdPairTable      = &table{name: "EtcdPair", columns: pairTableColumns(etcdBare), rows: []contestant{etcdBare, etcdOurs, etcdEndless, etcdMutex}}
	etcdCallersTable   = &table{name: "EtcdCallers", columns: callersColumns(etcdBare), rows: []contestant{etcdBare, etcdOurs, etcdMutex}}
	etcdCrowdTable     = &table{name: "EtcdCrowd", columns: callersColumns(etcdBare), rows: []contestant{etcdBare, etcdOurs}}
	etcdHandOffTable   = &table{name: "EtcdHandOff", columns: handOffColumns(etcdDelete), rows: []contestant{etcdDelete, etcdOurs, etcdMutex}}
	etcdContendedTable = &table{name: "EtcdContended", columns: queuedColumns(etcdQueue), rows: []contestant{etcdQueue, etcdOurs, etcdMutex}}
)

func pairTableColumns(bare contestant) []column {
	return []column{
		{title: "p50 µs", format: "%.0f"},
		{title: "× bare", format: "%.2f", of: bare.name},
		{title: "allocations", format: "%.0f"},
	}
}

func handOffColumns(bare contestant) []column {
	return []column{
		{title: "p50 µs", format: "%.0f"},
		{title: "× a delete", format: "%.1f", of: bare.name},
	}
}

// queuedColumns are those of stores whose requests are not counted on the wire.
func queuedColumns(peer contestant) []column {
	return []column{
		{title: "acquisitions/s", format: "%.0f"},
		{title: "× " + peer.name, format: "%.2f", of: peer.name},
		{title: "longest wait ms", format: "%.0f"},
		{title: "longest ever ms", format: "%.0f", worst: true},
		{title: "Jain's index", format: "%.3f"},
	}
}

func etcdServer(b *testing.B) string {
	return strings.Join(testserver.NeedEtcd(b, testserver.EtcdOptions{Durable: true}).Addrs(), ",")
}

func BenchmarkEtcd(b *testing.B) {
	runWorkloads(b, etcdServer(b),
		pair(etcdPairTable, 100*time.Millisecond),
		callers(etcdCallersTable, 32, long),
		callers(etcdCrowdTable, 128, long),
		handOff(etcdHandOffTable),
		handOff(etcdLongWait),
		contend(etcdContendedTable, 8),
		contend(etcdHoldTable, 8),
		sale(etcdSale),
	)
}

func newEtcd(addr string) (*clientv3.Client, error) {
	return clientv3.New(clientv3.Config{Endpoints: strings.Split(addr, ","), Logger: zap.NewNop()})
}

// lockerClient is a Locker of ours, and the end of what it runs on.
type lockerClient struct {
	lock.Locker
	end func() error
}

func (c lockerClient) acquire(ctx context.Context, name string) (hold, error) {
	return c.Acquire(ctx, name)
}

func (c lockerClient) close() error { return errors.Join(c.Close(), c.end()) }

type mutexClient struct {
	c *clientv3.Client
	s *concurrency.Session
}

type mutexHold struct{ m *concurrency.Mutex }

func (c mutexClient) acquire(ctx context.Context, name string) (hold, error) {
	m := concurrency.NewMutex(c.s, "mutex/"+name)
	return mutexHold{m}, m.Lock(ctx)
}

func (h mutexHold) Release(ctx context.Context) error { return h.m.Unlock(ctx) }

func (c mutexClient) close() error { return errors.Join(c.s.Close(), c.c.Close()) }

type etcdBareClient struct {
	c     *clientv3.Client
	lease clientv3.LeaseID
}

type etcdBareHold struct {
	c   *clientv3.Client
	key string
}

func openEtcdBare(ctx context.Context, addr string, o options) (client, error) {
	c, err := newEtcd(addr)
	if err != nil {
		return nil, err
	}
	l, err := c.Grant(ctx, int64(o.ttl.Seconds())*100)
	if err != nil {
		return nil, err
	}
	return &etcdBareClient{c: c, lease: l.ID}, nil
}

func (c *etcdBareClient) acquire(ctx context.Context, name string) (hold, error) {
	key := "bare/" + name
	res, err := c.c.Txn(ctx).If(clientv3.Compare(clientv3.CreateRevision(key), "=", 0)).
		Then(clientv3.OpPut(key, "", clientv3.WithLease(c.lease))).Commit()
	if err == nil && !res.Succeeded {
		err = fmt.Errorf("%s is held", name)
	}
	if err != nil {
		return nil, err
	}
	return &etcdBareHold{c.c, key}, nil
}

func (h *etcdBareHold) Release(ctx context.Context) error {
	_, err := h.c.Delete(ctx, h.key)
	return err
}

func (c *etcdBareClient) close() error {
	_, err := c.c.Revoke(context.Background(), c.lease)
	return errors.Join(err, c.c.Close())
}

// deleteOnce is the time of a Release alone, after a rest.
func deleteOnce(ctx context.Context, e *entry, from int) (time.Duration, error) {
	h, err := e.clients[from].acquire(ctx, e.lock)
	if err != nil {
		return 0, err
	}
	e.rest()
	began := time.Now()
	err = h.Release(ctx)
	return time.Since(began), err
}
