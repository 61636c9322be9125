package benchmarks

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/go-zookeeper/zk"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/zookeeper"
)

var (
	// zkBare is a transaction that makes a node and writes its parent, and a
	// delete. It cannot wait.
	zkBare   = contestant{name: "bare: a multi and a delete", open: openZKBare}
	zkDelete = contestant{name: "bare: a delete", open: openZKBare, once: deleteOnce}
	zkOurs   = contestant{name: interlock.name, open: func(ctx context.Context, addr string, o options) (client, error) {
		l, err := zookeeper.New(ctx, strings.Split(addr, ","), zookeeper.Options{Tick: zkTick}, lock.TTL(o.ttl))
		return lockerClient{l, func() error { return nil }}, err
	}}
	zkEndless = contestant{name: interlockEndless.name, open: zkOurs.open, endless: true}
	zkLock    = contestant{name: "zk.Lock", open: func(_ context.Context, addr string, o options) (client, error) {
		c, err := newZK(addr, o)
		return zkLockClient{c}, err
	}}

	zkPairTable      = &table{name: "ZooKeeperPair", columns: pairTableColumns(zkBare), rows: []contestant{zkBare, zkOurs, zkEndless, zkLock}}
	zkCallersTable   = &table{name: "ZooKeeperCallers", columns: callersColumns(zkBare), rows: []contestant{zkBare, zkOurs, zkLock}}
	zkCrowdTable     = &table{name: "ZooKeeperCrowd", columns: callersColumns(zkBare), rows: []contestant{zkBare, zkOurs}}
	zkHandOffTable   = &table{name: "ZooKeeperHandOff", columns: handOffColumns(zkDelete), rows: []contestant{zkDelete, zkOurs, zkLock}}
	zkContendedTable = &table{name: "ZooKeeperContended", columns: queuedColumns(zkQueue), rows: []contestant{zkQueue, zkOurs, zkLock}}
)

// zkTick is the servers' default. The age of a session's proof depends on it.
const zkTick = 2 * time.Second

func zkServer(b *testing.B) string {
	z := testserver.NeedZooKeeper(b, testserver.ZooKeeperOptions{Durable: true, Tick: zkTick, KeepContainers: true})
	return strings.Join(z.Addrs(), ",")
}

func BenchmarkZooKeeper(b *testing.B) {
	runWorkloads(b, zkServer(b),
		pair(zkPairTable, 100*time.Millisecond),
		callers(zkCallersTable, 32, long),
		callers(zkCrowdTable, 128, long),
		handOff(zkHandOffTable),
		handOff(zkLongWait),
		contend(zkContendedTable, 8),
		contend(zkHoldTable, 8),
		sale(zkSale),
	)
}

type silentLog struct{}

func (silentLog) Printf(string, ...any) {}

func newZK(addr string, o options) (*zk.Conn, error) {
	c, _, err := zk.Connect(strings.Split(addr, ","), o.ttl, zk.WithLogger(silentLog{}), zk.WithLogInfo(false))
	return c, err
}

var openToAll = zk.WorldACL(zk.PermAll)

type zkLockClient struct{ c *zk.Conn }

type zkLockHold struct{ l *zk.Lock }

func (c zkLockClient) acquire(_ context.Context, name string) (hold, error) {
	l := zk.NewLock(c.c, "/zklock/"+name, openToAll)
	return zkLockHold{l}, l.Lock()
}

func (h zkLockHold) Release(context.Context) error { return h.l.Unlock() }

func (c zkLockClient) close() error {
	c.c.Close()
	return nil
}

type zkBareClient struct{ c *zk.Conn }

type zkBareHold struct {
	c    *zk.Conn
	path string
}

func openZKBare(_ context.Context, addr string, o options) (client, error) {
	c, err := newZK(addr, o)
	if err != nil {
		return nil, err
	}
	if _, err := c.Create("/bare", nil, 0, openToAll); err != nil && !errors.Is(err, zk.ErrNodeExists) {
		return nil, err
	}
	return zkBareClient{c}, nil
}

func (c zkBareClient) acquire(_ context.Context, name string) (hold, error) {
	parent := "/bare/" + name
	for {
		res, err := c.c.Multi(
			&zk.CreateRequest{Path: parent + "/n-", Acl: openToAll, Flags: zk.FlagEphemeral | zk.FlagSequence},
			&zk.SetDataRequest{Path: parent, Version: -1},
		)
		switch {
		case err == nil:
			return zkBareHold{c.c, res[0].String}, nil
		case !errors.Is(err, zk.ErrNoNode):
			return nil, err
		}
		if _, err := c.c.Create(parent, nil, 0, openToAll); err != nil && !errors.Is(err, zk.ErrNodeExists) {
			return nil, err
		}
	}
}

func (h zkBareHold) Release(context.Context) error { return h.c.Delete(h.path, -1) }

func (c zkBareClient) close() error {
	c.c.Close()
	return nil
}
