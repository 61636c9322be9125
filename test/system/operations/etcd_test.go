//go:build linux

package operations

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/test/internal/catalog"
)

func init() {
	all, single, cluster := onPage("etcd"), named("etcd"), named("etcd-cluster")
	settings := func(args ...string) catalog.Options { return catalog.Options{Settings: args} }
	jwtKey, _ := filepath.Abs("testdata/etcd-jwt.txt") // without it the server does not start
	// Tokens expire 40 to 100 times as often as by default. At the default cost of a login, a server
	// that shares its processors with dozens of cells would do little else.
	const cheapLogins = "--bcrypt-cost=4"
	var peers etcdPeers
	define(
		Action{Operation: Switchover, On: cluster, Takes: 30 * time.Second, Do: transferEtcdLeader},
		Action{Operation: Failover, On: cluster, Takes: time.Minute, Routed: true, Prepare: peers.route, Do: peers.cutOffLeader},
		Action{Operation: CannotServe, Variant: "no-quorum", On: cluster, Takes: time.Minute, Routed: true, Prepare: peers.route, Do: peers.cutOffFollower},
		Action{Operation: CannotServe, Variant: "learner", On: all, Takes: 30 * time.Second, Prepare: listEtcdLearner, Do: checkService},
		Action{Operation: NewMember, On: all, Takes: 50 * time.Second, Routed: true, Do: replaceEtcdLeader},
		Action{Operation: NewPassword, On: all, Takes: 20 * time.Second, Do: addEtcdUser},
		Action{Operation: NewPassword, Variant: "same-user", On: all, Takes: time.Minute, Do: changeEtcdPassword},
		Action{Operation: TokenExpires, On: all, Takes: 30 * time.Second, Options: settings(cheapLogins, "--auth-token-ttl=3"), Do: outliveEtcdTokens},
		Action{
			Operation: TokenExpires, Variant: "jwt", On: all, Takes: 30 * time.Second, Do: outliveEtcdTokens,
			Options: settings(cheapLogins, "--auth-token=jwt,sign-method=HS256,ttl=8s,priv-key="+jwtKey),
		},
		Action{Operation: StoreFull, On: all, Takes: time.Minute, Options: settings("--quota-backend-bytes=8388608"), Do: fillEtcd},
	)
	const loginsEnd = "etcd ends a user's logins when its password changes, and a Locker knows only the old one. Rotate to a second user instead."
	except(
		Exception{On: all, In: []Operation{NewPassword}, Variants: []string{"same-user"}, Outcome: LocksLost, Because: loginsEnd},
		Exception{On: all, In: []Operation{NewPassword}, Variants: []string{"same-user"}, Outcome: Refused, Because: loginsEnd},
		Exception{
			On: all, In: []Operation{StoreFull}, Outcome: NoNewLocks,
			Because: "etcd accepts no new key until its NOSPACE alarm is disarmed. Compact and defragment it first.",
		},
	)
	lacks(single, "There is only one server.", Switchover, Failover)
	lacks(all, "etcd has no shards, open transactions or schema.", Resharding, OpenTransaction, Migration)
}

// checkService asserts that locks are renewed and granted.
func checkService(c *Cell) {
	c.AwaitRenewals()
	c.CheckNewLocks()
}

// replaceInURLs changes the URLs of the Lockers and commands that start later.
func replaceInURLs(c *Cell, old, replacement string) {
	c.Store.URL = strings.Replace(c.Store.URL, old, replacement, 1)
	c.Store.FencedURL = strings.Replace(c.Store.FencedURL, old, replacement, 1)
}

func etcdOf(c *Cell) *catalog.Etcd { return c.Store.Admin.(*catalog.Etcd) }

func etcdMembers(c *Cell, admin *clientv3.Client) []*pb.Member {
	list, err := admin.MemberList(c.Bounded())
	c.Must(err)
	return list.Members
}

// etcdRoles returns the leader and another voting member. The latter is nil if there is none.
func etcdRoles(c *Cell, admin *clientv3.Client) (leader, follower *pb.Member) {
	c.Await("a leader", func() bool {
		status, err := admin.Status(c.Bounded(), admin.Endpoints()[0])
		if err != nil {
			return false
		}
		for _, m := range etcdMembers(c, admin) {
			if m.ID == status.Leader {
				leader = m
			} else if !m.IsLearner {
				follower = m
			}
		}
		return leader != nil
	})
	return leader, follower
}

func etcdServer(c *Cell, m *pb.Member) *testserver.Member {
	all := etcdOf(c).Members
	_, addr, _ := strings.Cut(m.ClientURLs[0], "://")
	return all[slices.Index(all.Addrs(), addr)]
}

func moveEtcdLeader(c *Cell, from *pb.Member, to uint64) {
	admin := etcdOf(c).Client(c, etcdServer(c, from))
	defer admin.Close()
	_, err := admin.MoveLeader(c.Bounded(), to)
	c.Must(err)
}

func transferEtcdLeader(c *Cell) {
	admin := etcdOf(c).Client(c)
	defer admin.Close()
	for range 2 {
		leader, follower := etcdRoles(c, admin)
		moveEtcdLeader(c, leader, follower.ID)
		checkService(c)
	}
}

// etcdPeers has a proxy before the peer port of each member.
type etcdPeers struct {
	proxies  []*httptest.Server
	isolated atomic.Uint64 // the ID of the member that is cut off
}

func (p *etcdPeers) route(c *Cell) {
	admin := etcdOf(c).Client(c)
	defer admin.Close()
	for _, m := range etcdMembers(c, admin) {
		target, err := url.Parse(m.PeerURLs[0])
		c.Must(err)
		forward := httputil.NewSingleHostReverseProxy(target)
		forward.FlushInterval, forward.Transport = -1, &http.Transport{DisableKeepAlives: true}
		forward.ErrorHandler = func(w http.ResponseWriter, _ *http.Request, _ error) { w.WriteHeader(http.StatusBadGateway) }
		proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if id := p.isolated.Load(); id == m.ID || strconv.FormatUint(id, 16) == r.Header.Get("X-Server-From") {
				w.WriteHeader(http.StatusBadGateway)
				return
			}
			forward.ServeHTTP(w, r)
		}))
		p.proxies = append(p.proxies, proxy)
		_, err = admin.MemberUpdate(c.Bounded(), m.ID, []string{proxy.URL})
		c.Must(err)
	}
	c.Cleanup(func() {
		c.Must(etcdOf(c).Stop()) // Close waits for their streams
		for _, proxy := range p.proxies {
			proxy.Close()
		}
	})
	c.Must(etcdOf(c).Restart()) // open streams would bypass the proxies
}

func (p *etcdPeers) cutOffLeader(c *Cell) {
	p.cutOff(c, func(leader, _ *pb.Member) *pb.Member { return leader })
}

func (p *etcdPeers) cutOffFollower(c *Cell) {
	p.cutOff(c, func(_, follower *pb.Member) *pb.Member { return follower })
}

// cutOff parts a member from the others for three renewals. Clients still reach it.
func (p *etcdPeers) cutOff(c *Cell, choose func(leader, follower *pb.Member) *pb.Member) {
	admin := etcdOf(c).Client(c)
	defer admin.Close()
	m := choose(etcdRoles(c, admin))
	own := etcdOf(c).Client(c, etcdServer(c, m))
	defer own.Close()
	p.isolated.Store(m.ID)
	for _, proxy := range p.proxies {
		proxy.CloseClientConnections()
	}
	c.Await("the member to have no leader", func() bool {
		_, err := pb.NewKVClient(own.ActiveConnection()).Range(clientv3.WithRequireLeader(c.Bounded()), &pb.RangeRequest{Key: []byte("k"), Serializable: true})
		return errors.Is(rpctypes.Error(err), rpctypes.ErrNoLeader)
	})
	for range 3 {
		checkService(c)
	}
	c.Note("the member is back")
	p.isolated.Store(0)
}

// awaitEtcd repeats a change of membership, which etcd refuses for some seconds after the last.
func awaitEtcd(c *Cell, what string, change func(context.Context) error) {
	c.Await(what, func() bool { return change(c.Bounded()) == nil })
}

func addEtcdLearner(c *Cell, admin *clientv3.Client) (id uint64, server *testserver.Member) {
	server, err := etcdOf(c).AddMember(c.Bounded(), func(peerURL string) (others []string) {
		for _, m := range etcdMembers(c, admin) {
			others = append(others, m.Name+"="+m.PeerURLs[0])
		}
		awaitEtcd(c, "a new learner", func(ctx context.Context) error {
			added, err := admin.MemberAddAsLearner(ctx, []string{peerURL})
			if err == nil {
				id = added.Member.ID
			}
			return err
		})
		return others
	})
	c.Must(err)
	return id, server
}

func listEtcdLearner(c *Cell) {
	admin := etcdOf(c).Client(c)
	defer admin.Close()
	_, learner := addEtcdLearner(c, admin)
	replaceInURLs(c, "@", "@"+c.Store.Route(learner.Addr())+",")
}

// replaceEtcdLeader gives the leader's host name to a new member.
func replaceEtcdLeader(c *Cell) {
	admin := etcdOf(c).Client(c)
	defer admin.Close()
	old, _ := etcdRoles(c, admin)
	id, added := addEtcdLearner(c, admin)
	c.Move(etcdServer(c, old).Addr(), added.Addr())
	c.Note("a host name leads to a learner")
	c.AwaitRenewals()
	awaitEtcd(c, "the promotion", func(ctx context.Context) error { _, err := admin.MemberPromote(ctx, id); return err })
	moveEtcdLeader(c, old, id)
	successor := etcdOf(c).Client(c, added)
	defer successor.Close()
	awaitEtcd(c, "the removal", func(ctx context.Context) error { _, err := successor.MemberRemove(ctx, old.ID); return err })
	checkService(c)
}

func addEtcdUser(c *Cell) {
	admin := etcdOf(c).Client(c)
	defer admin.Close()
	const user = catalog.User + "2"
	first, err := admin.UserGet(c.Bounded(), catalog.User)
	c.Must(err)
	_, err = admin.UserAdd(c.Bounded(), user, catalog.Password+"2")
	c.Must(err)
	_, err = admin.UserGrantRole(c.Bounded(), user, first.Roles[0])
	c.Must(err)
	replaceInURLs(c, catalog.User+":"+catalog.Password, user+":"+catalog.Password+"2")
	checkService(c)
}

func changeEtcdPassword(c *Cell) {
	admin := etcdOf(c).Client(c)
	defer admin.Close()
	_, err := admin.UserChangePassword(c.Bounded(), catalog.User, catalog.Password+"2")
	c.Must(err)
	replaceInURLs(c, catalog.Password, catalog.Password+"2")
	c.AwaitRenewals()
}

// outliveEtcdTokens also adds a role, which outdates every JWT.
func outliveEtcdTokens(c *Cell) {
	c.AwaitRenewals()
	admin := etcdOf(c).Client(c)
	defer admin.Close()
	_, err := admin.RoleAdd(c.Bounded(), "other")
	c.Must(err)
	checkService(c)
}

func fillEtcd(c *Cell) {
	admin := etcdOf(c).Client(c)
	defer admin.Close()
	c.Await("the NOSPACE alarm", func() bool {
		_, err := admin.Put(c.Bounded(), "ballast", strings.Repeat("x", 1<<20))
		return errors.Is(err, rpctypes.ErrNoSpace)
	})
	c.CheckOpenLockers()
	c.AwaitRenewals()
	deleted, err := admin.Delete(c.Bounded(), "ballast")
	c.Must(err)
	_, err = admin.Compact(c.Bounded(), deleted.Header.Revision, clientv3.WithCompactPhysical())
	c.Must(err)
	for _, addr := range etcdOf(c).Addrs() {
		c.Await("free space at "+addr, func() bool { // it may not have compacted yet
			_, err := admin.Defragment(c.Bounded(), addr)
			c.Must(err)
			status, err := admin.Status(c.Bounded(), addr)
			return err == nil && status.DbSize < 4<<20
		})
	}
	_, err = admin.AlarmDisarm(c.Bounded(), new(clientv3.AlarmMember))
	c.Must(err)
}
