//go:build linux

package identity

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/go-zookeeper/zk"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/etcd"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
	_ "github.com/interlock-go/lock/zookeeper"
)

// user is a login. Its password is its name.
type user string

const (
	writer user = "writer"
	reader user = "reader"
)

// cluster is a single server with both users.
type cluster interface {
	Addrs() []string
	Restart() error
	// url is for any cluster of this store.
	url(u user, addrs []string, prefix string) string
	// prepare does what an administrator must before the users can use prefix.
	prepare(t *testing.T, prefix string)
	// clear deletes everything under prefix, with the marker.
	clear(t *testing.T, prefix string)
}

// setup is a store, with the kind of cluster that gets our addresses.
type setup struct {
	name string
	// start returns a cluster. It resembles like, unless that is nil.
	start func(t *testing.T, like cluster, tokens tokenKind) cluster
	// ownClient is nil for ZooKeeper, whose New takes addresses and no client.
	ownClient func(t *testing.T, u user, addrs []string, prefix string) (lock.Locker, error)
}

var setups = []setup{
	{"etcd", func(t *testing.T, like cluster, tokens tokenKind) cluster {
		return startEtcd(t, testserver.EtcdOptions{}, like, tokens)
	}, etcdLocker},
	{"etcd-other-id", func(t *testing.T, _ cluster, tokens tokenKind) cluster {
		return startEtcd(t, testserver.EtcdOptions{}, nil, tokens)
	}, etcdLocker},
	{"etcd-system", func(t *testing.T, like cluster, tokens tokenKind) cluster {
		return startEtcd(t, testserver.EtcdOptions{System: true}, like, tokens)
	}, etcdLocker},
	{"zookeeper", startZooKeeper, nil},
}

// tokenKind is a value of etcd's --auth-token. etcd's own client can hang at a server that does not
// know its simple token, so that no answer reaches the Locker. Every server here accepts its JWT.
type tokenKind string

const (
	simpleTokens tokenKind = "simple"
	jwtTokens    tokenKind = "jwt,sign-method=HS256,priv-key="
)

type etcdCluster struct{ *testserver.Etcd }

func etcdClient(t *testing.T, u user, addrs []string) *clientv3.Client {
	c, err := clientv3.New(clientv3.Config{Endpoints: addrs, Username: string(u), Password: string(u), DialTimeout: timeout, Logger: zap.NewNop()})
	must(t, err)
	t.Cleanup(func() { _ = c.Close() })
	return c
}

func etcdLocker(t *testing.T, u user, addrs []string, prefix string) (lock.Locker, error) {
	return etcd.New(expect.Context(t), etcdClient(t, u, addrs), etcd.Options{Prefix: prefix})
}

// startEtcd gives the cluster the ID of like.
func startEtcd(t *testing.T, o testserver.EtcdOptions, like cluster, tokens tokenKind) cluster {
	ctx := expect.Context(t)
	var keyFile string
	if tokens == jwtTokens {
		keyFile = filepath.Join(t.TempDir(), "key")
		must(t, os.WriteFile(keyFile, []byte("a key for tests"), 0o600))
	}
	o.Args, o.Durable = []string{"--bcrypt-cost=4", "--auth-token=" + string(tokens) + keyFile}, true
	if like != nil {
		list, err := etcdClient(t, "root", like.Addrs()).MemberList(ctx)
		must(t, err)
		peer := list.Members[0].PeerURLs[0]
		o.Args = append(o.Args, "--initial-advertise-peer-urls="+peer, "--initial-cluster=n0="+peer)
	}
	e := etcdCluster{testserver.NeedEtcd(t, o)}
	c := e.admin(t)
	ok := func(_ any, err error) { must(t, err) }
	for name, rights := range map[string]clientv3.PermissionType{
		"root":         clientv3.PermissionType(clientv3.PermReadWrite),
		string(writer): clientv3.PermissionType(clientv3.PermReadWrite),
		string(reader): clientv3.PermissionType(clientv3.PermRead),
	} {
		ok(c.UserAdd(ctx, name, name))
		ok(c.RoleAdd(ctx, name))
		ok(c.RoleGrantPermission(ctx, name, prefixStart, clientv3.GetPrefixRangeEnd(prefixStart), rights))
		ok(c.UserGrantRole(ctx, name, name))
	}
	ok(c.AuthEnable(ctx))
	return e
}

func (e etcdCluster) admin(t *testing.T) *clientv3.Client { return etcdClient(t, "root", e.Addrs()) }

func (etcdCluster) url(u user, addrs []string, prefix string) string {
	return fmt.Sprintf("etcd://%s:%s@%s/%s", u, u, strings.Join(addrs, ","), prefix)
}

func (etcdCluster) prepare(*testing.T, string) {}

func (e etcdCluster) clear(t *testing.T, prefix string) {
	_, err := e.admin(t).Delete(expect.Context(t), prefix+"/", clientv3.WithPrefix())
	must(t, err)
}

func (e etcdCluster) compact(t *testing.T) {
	c := e.admin(t)
	res, err := c.Put(expect.Context(t), "other", "")
	must(t, err)
	_, err = c.Compact(expect.Context(t), res.Header.Revision)
	must(t, err)
}

type zooKeeperCluster struct{ *testserver.ZooKeeper }

func startZooKeeper(t *testing.T, _ cluster, _ tokenKind) cluster {
	return zooKeeperCluster{testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{Own: true})}
}

func (z zooKeeperCluster) url(u user, addrs []string, prefix string) string {
	return fmt.Sprintf("zookeeper://%s:%s@%s/%s?tick=%v", u, u, strings.Join(addrs, ","), prefix, z.Tick)
}

func (z zooKeeperCluster) admin(t *testing.T) *zk.Conn {
	c, _, err := zk.Connect(z.Addrs(), time.Minute, zk.WithLogInfo(false))
	must(t, err)
	must(t, c.AddAuth("digest", []byte(writer+":"+writer)))
	return c
}

func (z zooKeeperCluster) prepare(t *testing.T, prefix string) {
	c := z.admin(t)
	defer c.Close()
	_, err := c.Create("/"+prefix, nil, 0, append(zk.WorldACL(zk.PermRead), zk.AuthACL(zk.PermAll)...))
	must(t, err)
}

func (z zooKeeperCluster) clear(t *testing.T, prefix string) {
	c := z.admin(t)
	defer c.Close()
	deleteAll(t, c, "/"+prefix)
	z.prepare(t, prefix)
}

func deleteAll(t *testing.T, c *zk.Conn, path string) {
	children, _, _ := c.Children(path) // Delete reports it
	for _, child := range children {
		deleteAll(t, c, path+"/"+child)
	}
	if err := c.Delete(path, -1); !errors.Is(err, zk.ErrNoNode) {
		must(t, err)
	}
}
