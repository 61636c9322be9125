package redis

import (
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/fence"
	"github.com/interlock-go/lock/fence/redisfence"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/stores/redisconn"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// clusterClient returns a user's client, which is closed when the test ends.
func clusterClient(t *testing.T, addrs ...string) *goredis.ClusterClient {
	t.Helper()
	client := goredis.NewClusterClient(&goredis.ClusterOptions{Addrs: addrs})
	t.Cleanup(func() { client.Close() })
	return client
}

// holdSome acquires n locks whose names begin with start. Twelve cover all of three masters.
func holdSome(t *testing.T, l lock.Locker, start string, n int) {
	t.Helper()
	for i := range n {
		if _, err := l.Acquire(expect.Context(t), start+strconv.Itoa(i), lock.TTL(5*time.Minute)); err != nil {
			t.Fatal(err)
		}
	}
}

func countListed(ctx context.Context, l lock.Locker, start string) (n int, err error) {
	for _, err := range lock.List(ctx, l, start) {
		if err != nil {
			return n, err
		}
		n++
	}
	return n, nil
}

// awaitNodes waits until each of nodes finds the Cluster up, and has text in its CLUSTER NODES.
func awaitNodes(t *testing.T, nodes []*testserver.Redis, text string) {
	t.Helper()
	for _, node := range nodes {
		admin := adminOf(t, node)
		within(t, time.Minute, node.Addr()+" to show "+text, func() bool {
			return strings.Contains(admin.ClusterNodes(t.Context()).Val(), text) &&
				strings.Contains(admin.ClusterInfo(t.Context()).Val(), "cluster_state:ok")
		})
	}
}

func TestCluster_MasterWasReplaced_IsLeftOut(t *testing.T) {
	t.Parallel()
	ctx, c := t.Context(), testserver.NeedReplicatedRedisCluster(t, 3, testserver.RedisOptions{})
	dead, alive := c.Nodes[0], slices.Concat(c.Nodes[1:], c.Replicas)
	url := "redis://" + c.Nodes[1].Addr() + "?cluster=true"
	holdSome(t, openLocker(t, url), "old", 12)
	within(t, time.Minute, "the replica to have the locks", func() bool { return adminOf(t, c.Replicas[0]).DBSize(ctx).Val() > 0 })
	must(t, dead.Kill())
	awaitNodes(t, alive, "master,fail ")

	client := goredis.NewClusterClient(&goredis.ClusterOptions{
		Addrs: []string{c.Nodes[1].Addr()},
		Dialer: func(ctx context.Context, network, addr string) (net.Conn, error) {
			if addr == dead.Addr() {
				t.Error("the dead master is dialed, which takes seconds if its host is silent")
			}
			return new(net.Dialer).DialContext(ctx, network, addr)
		},
	})
	defer client.Close()
	for name, s := range map[string]*store{"a URL": openStore(t, url), "a ClusterClient": onClient(t, client, Options{})} {
		if _, err := s.Checkup(ctx); err != nil {
			t.Errorf("%s: Checkup: %v", name, err)
		}
	}
	for name, l := range map[string]lock.Locker{"a URL": openLocker(t, url), "a ClusterClient": lockerOn(t, clusterClient(t, c.Nodes[1].Addr()))} {
		if n, err := countListed(ctx, l, "old"); n != 12 || err != nil {
			t.Errorf("%s: List found %d of 12 locks: %v", name, n, err)
		}
	}

	// An empty server at its address leaves the dead master in the Cluster, without an address.
	must(t, os.Remove(filepath.Join(dead.Dir(), "nodes.conf")))
	must(t, dead.Restart())
	awaitNodes(t, alive, "master,fail,noaddr")
	s := openStore(t, url)
	for i := range 12 {
		must(t, s.claim("new"+strconv.Itoa(i)).Take(ctx))
	}
}

// The other masters report a failure until twice the node timeout has passed.
func TestCluster_MasterHasFailed_IsNotLeftOutAndServesOnItsReturn(t *testing.T) {
	t.Parallel()
	ctx, c := t.Context(), testserver.NeedRedisCluster(t, 3)
	configure := func(nodes []*testserver.Redis, name, value string) {
		for _, node := range nodes {
			must(t, adminOf(t, node).ConfigSet(ctx, name, value).Err())
		}
	}
	configure(c.Nodes, "cluster-require-full-coverage", "no")
	url := "redis://" + c.Nodes[1].Addr() + "?cluster=true"
	lockers := map[string]lock.Locker{"a URL": openLocker(t, url), "a ClusterClient": lockerOn(t, clusterClient(t, c.Nodes[1].Addr()))}
	must(t, c.Nodes[0].Kill())
	awaitNodes(t, c.Nodes[1:], "master,fail ")
	configure(c.Nodes[1:], "cluster-node-timeout", "600000")
	for name, l := range lockers {
		if _, err := countListed(ctx, l, ""); !errors.Is(err, lock.ErrUnavailable) {
			t.Errorf("%s: List without a master that has hash slots: %v", name, err)
		}
	}
	err := redisfence.Set(ctx, clusterClient(t, c.Nodes[1].Addr()), "b", 1, "b", "v") // the first master's slot
	if err == nil || errors.Is(err, fence.ErrUnconfirmed) {
		t.Errorf("a fenced write that was not sent: %v", err)
	}
	must(t, c.Nodes[0].Restart())
	awaitNodes(t, c.Nodes[:1], "myself")
	holdSome(t, lockers["a URL"], "n", 12)
}

func TestCluster_NewMasterImportsItsFirstSlot_IsListedAndChecked(t *testing.T) {
	t.Parallel()
	ctx, c := t.Context(), testserver.NeedRedisCluster(t, 3)
	added := testserver.NeedRedis(t, testserver.RedisOptions{Cluster: true})
	admin, id := adminOf(t, added), nodeID(t, added)
	for _, node := range c.Nodes {
		must(t, admin.ClusterMeet(ctx, node.Host(), strconv.Itoa(node.Port())).Err())
	}
	awaitNodes(t, append(c.Nodes, added), id)
	slot := redisconn.HashSlot(redisconn.KeysOf(redisconn.DefaultPrefix, "n0").Lock)
	from := c.Nodes[int(slot)*len(c.Nodes)/redisconn.HashSlots]
	must(t, admin.Do(ctx, "cluster", "setslot", slot, "importing", nodeID(t, from)).Err())
	must(t, adminOf(t, from).Do(ctx, "cluster", "setslot", slot, "migrating", id).Err())
	holdSome(t, openLocker(t, clusterURL(c, "")), "n", 1)
	if admin.DBSize(ctx).Val() == 0 {
		t.Fatal("the lock is not on the new master")
	}

	for name, l := range map[string]lock.Locker{"a URL": openLocker(t, clusterURL(c, "")), "a ClusterClient": lockerOn(t, clusterClient(t, c.Addrs()...))} {
		if n, err := countListed(ctx, l, ""); n != 1 || err != nil {
			t.Errorf("%s: List found %d of 1 locks: %v", name, n, err)
		}
	}
	must(t, admin.ConfigSet(ctx, "maxmemory-policy", "allkeys-lru").Err())
	if _, err := expect.Open(ctx, clusterURL(c, "")); !errors.Is(err, lock.ErrUnsupported) {
		t.Errorf("a URL, with a master that evicts: %v", err)
	}
	if _, err := New(ctx, clusterClient(t, c.Addrs()...), Options{}); !errors.Is(err, lock.ErrUnsupported) {
		t.Errorf("a ClusterClient, with a master that evicts: %v", err)
	}
}

func TestCluster_NewMasterLacksTheUser_Opens(t *testing.T) {
	t.Parallel()
	ctx, c := t.Context(), testserver.NeedRedisCluster(t, 3)
	added := testserver.NeedRedis(t, testserver.RedisOptions{Cluster: true})
	for _, node := range c.Nodes {
		must(t, adminOf(t, node).Do(ctx, "acl", "setuser", "u", "on", ">pw", "~*", "&*", "+@all").Err())
		must(t, adminOf(t, added).ClusterMeet(ctx, node.Host(), strconv.Itoa(node.Port())).Err())
	}
	awaitNodes(t, c.Nodes, nodeID(t, added))
	s := openStore(t, strings.Replace(clusterURL(c, ""), "://", "://u:pw@", 1))
	for range 4 { // the masters take turns at commands without a key, such as the handshake's
		must(t, s.conn.Redis.Info(ctx).Err())
	}
}

func TestCluster_TLS_FindsAllMasters(t *testing.T) {
	t.Parallel()
	c := testserver.NeedReplicatedRedisCluster(t, 3, testserver.RedisOptions{TLS: true})
	url := c.Nodes[0].URL() + "?cluster=true&ca=" + c.Nodes[0].Certs().CA
	l := openLocker(t, url)
	holdSome(t, l, "n", 12)
	if n, err := countListed(t.Context(), l, ""); n != 12 || err != nil {
		t.Errorf("List found %d of 12 locks: %v", n, err)
	}

	config, err := c.Nodes[0].Certs().Client()
	must(t, err)
	added := testserver.NeedRedis(t, testserver.RedisOptions{Cluster: true, TLS: true, CertsOf: c.Nodes[0], Args: []string{"--maxmemory-policy", "allkeys-lru"}})
	seed := goredis.NewClient(&goredis.Options{Addr: c.Nodes[0].Addr(), TLSConfig: config})
	defer seed.Close()
	must(t, seed.ClusterMeet(t.Context(), added.Host(), strconv.Itoa(added.Port())).Err())
	within(t, time.Minute, "Open to refuse a new master that evicts", func() bool {
		s, err := expect.Open(t.Context(), url)
		if err == nil {
			must(t, s.Close())
		}
		return errors.Is(err, lock.ErrUnsupported)
	})
}

func TestNew_ClusterSlotsIsForbidden_IsRefused(t *testing.T) {
	t.Parallel()
	ctx, c := t.Context(), testserver.NeedRedisCluster(t, 1)
	must(t, adminOf(t, c.Nodes[0]).Do(ctx, "acl", "setuser", "default", "-cluster|slots").Err())
	if _, err := New(ctx, clusterClient(t, c.Addrs()...), Options{}); !errors.Is(err, lock.ErrRefused) || !strings.Contains(err.Error(), "cluster|slots") {
		t.Errorf("a ClusterClient: %v", err)
	}
	if _, err := expect.Open(ctx, clusterURL(c, "?cluster=true")); !errors.Is(err, lock.ErrRefused) || !strings.Contains(err.Error(), "cluster|slots") {
		t.Errorf("a URL: %v", err)
	}
}
