package catalog

import (
	"cmp"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/interlock-go/lock/internal/harness/testserver"
)

func etcdSetups() []Setup {
	return []Setup{
		{Name: "etcd", Page: "etcd", deploy: func(t testing.TB, o Options) *Deployment { return deployEtcd(t, o, 1) }},
		{Name: "etcd-cluster", Page: "etcd", deploy: func(t testing.TB, o Options) *Deployment { return deployEtcd(t, o, 3) }},
	}
}

// Etcd is the Admin of etcd. The administrator is root, with Password.
type Etcd struct{ *testserver.Etcd }

// Client returns the administrator's client of these members, or of all. It ends with the test.
func (e *Etcd) Client(t testing.TB, members ...*testserver.Member) *clientv3.Client {
	if members == nil {
		members = e.Members
	}
	return e.connect(t, clientv3.Config{Endpoints: testserver.Members(members).Addrs(), Username: "root", Password: Password})
}

func (e *Etcd) connect(t testing.TB, config clientv3.Config) *clientv3.Client {
	config.TLS, config.DialTimeout, config.Logger = clientTLS(t, e.Certs()), timeout, zap.NewNop()
	c, err := clientv3.New(config)
	must(t, err)
	t.Cleanup(func() { _ = c.Close() })
	return c
}

func deployEtcd(t testing.TB, o Options, members int) *Deployment {
	e := &Etcd{testserver.NeedEtcd(t, testserver.EtcdOptions{Own: true, Stock: !o.Tuned, TLS: o.TLS, Members: members, Args: o.Settings})}
	if !o.NoLogin {
		e.addUsers(t, o)
	}
	url := o.url("etcd", e.Addrs()...)
	return &Deployment{URL: url, FencedURL: url, Certs: e.Certs(), Servers: servers(e.Members), Admin: e}
}

func (e *Etcd) addUsers(t testing.TB, o Options) {
	admin := e.connect(t, clientv3.Config{Endpoints: e.Addrs()})
	defer admin.Close()
	ctx := bounded(t)
	ok := func(_ any, err error) { t.Helper(); must(t, err) }
	grant := Printed(t, PagePath("etcd"), `etcdctl role grant-permission (\S+) (\S+) --prefix (\S+)`)[0]
	role, prefix := grant[1], cmp.Or(o.Prefix, grant[3])
	permission, err := clientv3.StrToPermissionType(grant[2])
	must(t, err)
	ok(admin.RoleAdd(ctx, role))
	ok(admin.RoleGrantPermission(ctx, role, prefix, clientv3.GetPrefixRangeEnd(prefix), permission))
	for user, role := range map[string]string{"root": "root", User: role} {
		ok(admin.UserAdd(ctx, user, Password))
		ok(admin.UserGrantRole(ctx, user, role))
	}
	ok(admin.AuthEnable(ctx))
}
