//go:build linux

package operations

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/go-zookeeper/zk"

	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/test/internal/catalog"
)

func init() {
	all, single, ensemble := onPage("zookeeper"), named("zookeeper"), named("zookeeper-cluster")
	var link zooKeeperLink
	define(
		Action{Operation: Switchover, On: ensemble, Takes: 30 * time.Second, Do: restartZooKeeperLeader},
		Action{Operation: Failover, On: ensemble, Takes: 40 * time.Second, Do: deposeZooKeeperLeader},
		Action{Operation: CannotServe, Variant: "no-quorum", On: ensemble, Takes: time.Minute, Routed: true, Prepare: link.route, Do: link.cut},
		Action{Operation: CannotServe, Variant: "read-only", On: ensemble, Takes: 40 * time.Second, Do: makeZooKeeperReadOnly},
		Action{Operation: NewMember, On: ensemble, Takes: 40 * time.Second, Routed: true, Do: replaceZooKeeperLeader},
		Action{Operation: NewPassword, On: all, Takes: 30 * time.Second, Do: addZooKeeperPassword},
		Action{Operation: StoreFull, On: all, Takes: time.Minute, Options: catalog.Options{Settings: []string{"enforceQuota=true"}}, Do: exhaustZooKeeperQuota},
	)
	except(Exception{
		On: all, In: []Operation{StoreFull}, Outcome: NoNewLocks,
		Because: "ZooKeeper creates no node beyond a hard quota. Raise it with setquota.",
	})
	lacks(single, "There is only one server.", Switchover, Failover, CannotServe, NewMember)
	lacks(all, "A digest does not expire.", TokenExpires)
	lacks(all, "ZooKeeper has no shards, open transactions or schema.", Resharding, OpenTransaction, Migration)
}

func zooKeeperOf(c *Cell) *catalog.ZooKeeper { return c.Store.Admin.(*catalog.ZooKeeper) }

func zooKeeperLeader(c *Cell) (leader *testserver.Member) {
	c.Await("a leader", func() bool { leader = zooKeeperOf(c).Leader(c.Context()); return leader != nil })
	return leader
}

// restartZooKeeperLeader is how an administrator ends a leadership: there is no command for it.
func restartZooKeeperLeader(c *Cell) {
	c.Must(zooKeeperLeader(c).Restart())
	checkService(c)
}

func deposeZooKeeperLeader(c *Cell) {
	old := zooKeeperLeader(c)
	c.Must(old.Pause())
	c.Note("%s has replaced %s, which now runs on", zooKeeperLeader(c).Addr(), old.Addr())
	c.Must(old.Resume())
	checkService(c)
}

// zooKeeperPeer matches a line of zoo.cfg, and in it the address that followers dial.
var zooKeeperPeer = regexp.MustCompile(`(?m)^server\.\d+=(127\.0\.0\.1:\d+):\d+$`)

// restartZooKeeperWith restarts a member after edit has changed each server's line of its zoo.cfg.
func restartZooKeeperWith(c *Cell, m *testserver.Member, edit func(line, addr string) string) {
	file := filepath.Join(m.Dir(), "zoo.cfg")
	config, err := os.ReadFile(file)
	c.Must(err)
	c.Must(os.WriteFile(file, []byte(zooKeeperPeer.ReplaceAllStringFunc(string(config), func(line string) string {
		return edit(line, zooKeeperPeer.FindStringSubmatch(line)[1])
	})), 0o600))
	c.Must(m.Restart())
}

func awaitZooKeeperStatus(c *Cell, m *testserver.Member, status string) {
	c.Await(status, func() bool {
		answer, _ := zooKeeperOf(c).Status(c.Bounded(), m) // it may be starting
		return strings.Contains(answer, status)
	})
}

// zooKeeperLink has the proxies through which the first server reaches its leader.
type zooKeeperLink struct{ proxies []*faultproxy.Proxy }

func (l *zooKeeperLink) route(c *Cell) {
	restartZooKeeperWith(c, zooKeeperOf(c).Members[0], func(line, addr string) string {
		if strings.HasPrefix(line, "server.1=") {
			return line
		}
		proxy, err := faultproxy.New(addr)
		c.Must(err)
		c.Cleanup(proxy.Close)
		l.proxies = append(l.proxies, proxy)
		return strings.Replace(line, addr, proxy.Addr(), 1)
	})
}

// cut parts the first server from the others. It still answers pings and reads for syncLimit.
func (l *zooKeeperLink) cut(c *Cell) {
	members := zooKeeperOf(c).Members
	awaitZooKeeperStatus(c, members[0], "Mode: follower")
	for _, proxy := range l.proxies {
		proxy.SetMode(faultproxy.Blackhole)
	}
	checkService(c)
	awaitZooKeeperStatus(c, members[0], "not currently serving")
	checkService(c)
}

// makeZooKeeperReadOnly restarts a server with addresses at which nobody answers it or looks for it.
func makeZooKeeperReadOnly(c *Cell) {
	m := zooKeeperOf(c).Members[0]
	zooKeeperOf(c).AllowReadOnly(m)
	restartZooKeeperWith(c, m, func(line, _ string) string { return strings.Replace(line, "127.0.0.1", "127.0.0.2", 1) })
	awaitZooKeeperStatus(c, m, "Mode: read-only")
	checkService(c)
}

// replaceZooKeeperLeader starts a server with an empty disk, at a new address, in the leader's place.
func replaceZooKeeperLeader(c *Cell) {
	m := zooKeeperLeader(c)
	c.Must(m.Kill())
	c.Move(m.Addr(), m.Addr()).SetMode(faultproxy.Blackhole)
	checkService(c)
	c.Must(os.RemoveAll(filepath.Join(m.Dir(), "data", "version-2")))
	c.Must(m.Restart())
}

// addZooKeeperPassword follows the page. The old password stays, since its Lockers still run.
func addZooKeeperPassword(c *Cell) {
	const rotated = catalog.Password + "2"
	admin := zooKeeperOf(c).Client(c)
	defer admin.Close()
	c.Must(admin.AddAuth("digest", []byte(catalog.User+":"+catalog.Password)))
	both := append(zk.DigestACL(zk.PermAll, catalog.User, catalog.Password), zk.DigestACL(zk.PermAll, catalog.User, rotated)...)
	setZooKeeperACL(c, admin, zooKeeperOf(c).Root, both)
	time.Sleep(5 * time.Second)
	setZooKeeperACL(c, admin, zooKeeperOf(c).Root, both)
	replaceInURLs(c, catalog.Password, rotated)
	checkService(c)
}

// setZooKeeperACL is setAcl -R.
func setZooKeeperACL(c *Cell, admin *zk.Conn, node string, acl []zk.ACL) {
	var children []string
	_, err := admin.SetACL(node, acl, -1)
	if err == nil {
		children, _, err = admin.Children(node)
	}
	if !errors.Is(err, zk.ErrNoNode) {
		c.Must(err)
	}
	for _, child := range children {
		setZooKeeperACL(c, admin, node+"/"+child, acl)
	}
}

// exhaustZooKeeperQuota writes the nodes that setquota -N does.
func exhaustZooKeeperQuota(c *Cell) {
	admin := zooKeeperOf(c).Client(c)
	defer admin.Close()
	quota := "/zookeeper/quota" + zooKeeperOf(c).Root
	limit := func(nodes int) []byte { return fmt.Appendf(nil, "count=-1,bytes=-1=;countHardLimit=%d", nodes) }
	create := func(node string, data []byte) {
		_, err := admin.Create(node, data, zk.FlagPersistent, zk.WorldACL(zk.PermAll))
		c.Must(err)
	}
	create(quota, nil)
	create(quota+"/zookeeper_limits", limit(1))
	create(quota+"/zookeeper_stats", []byte("count=0,bytes=0"))
	c.CheckOpenLockers()
	c.AwaitRenewals()
	_, err := admin.Set(quota+"/zookeeper_limits", limit(1000), -1)
	c.Must(err)
}
