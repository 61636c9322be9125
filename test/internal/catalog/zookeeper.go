package catalog

import (
	"cmp"
	"crypto/tls"
	"io"
	"log"
	"net"
	"testing"
	"time"

	"github.com/go-zookeeper/zk"

	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func zooKeeperSetups() []Setup {
	return []Setup{
		{Name: "zookeeper", Page: "zookeeper", deploy: func(t testing.TB, o Options) *Deployment { return deployZooKeeper(t, o, 1) }},
		{Name: "zookeeper-cluster", Page: "zookeeper", deploy: func(t testing.TB, o Options) *Deployment { return deployZooKeeper(t, o, 3) }},
	}
}

// ZooKeeper is the Admin of ZooKeeper. The administrator is admin, with Password, and owns
// the root node. Root belongs to User alone.
type ZooKeeper struct {
	*testserver.ZooKeeper

	Root string // the node that has the locks
}

// Client returns a session of the administrator. It ends with the test.
func (z *ZooKeeper) Client(t testing.TB) *zk.Conn {
	const patience = 30 * time.Second
	config := clientTLS(t, z.Certs())
	conn, _, err := zk.Connect(z.Addrs(), patience, zk.WithLogger(log.New(io.Discard, "", 0)),
		zk.WithDialer(func(network, addr string, _ time.Duration) (net.Conn, error) {
			dialer := &net.Dialer{Timeout: patience}
			if config == nil {
				return dialer.DialContext(t.Context(), network, addr)
			}
			return (&tls.Dialer{NetDialer: dialer, Config: config}).DialContext(t.Context(), network, addr)
		}))
	must(t, err)
	t.Cleanup(conn.Close)
	expect.Within(t, timeout, "a ZooKeeper session", func() bool { return conn.State() == zk.StateHasSession })
	must(t, conn.AddAuth("digest", []byte("admin:"+Password)))
	return conn
}

func deployZooKeeper(t testing.TB, o Options, members int) *Deployment {
	create := Printed(t, PagePath("zookeeper"), `(?m)^create /(\S+) "" digest:.*:([cdrwa]+)$`)[0]
	z := &ZooKeeper{Root: "/" + cmp.Or(o.Prefix, create[1]), ZooKeeper: testserver.NeedZooKeeper(t,
		testserver.ZooKeeperOptions{Own: true, Stock: !o.Tuned, TLS: o.TLS, Members: members, Settings: o.Settings})}
	if !o.NoLogin {
		z.addUsers(t, create[2])
	}
	url := o.url("zookeeper", z.Addrs()...)
	if o.Tuned {
		url = WithQuery(url, "tick="+z.Tick.String())
	}
	return &Deployment{URL: url, FencedURL: url, Certs: z.Certs(), Servers: servers(z.Members), Admin: z}
}

func (z *ZooKeeper) addUsers(t testing.TB, rights string) {
	admin := z.Client(t)
	defer admin.Close()
	var permissions int32
	for _, letter := range rights {
		permissions |= map[rune]int32{'c': zk.PermCreate, 'd': zk.PermDelete, 'r': zk.PermRead, 'w': zk.PermWrite, 'a': zk.PermAdmin}[letter]
	}
	_, err := admin.Create(z.Root, nil, 0, zk.DigestACL(permissions, User, Password))
	must(t, err)
	_, err = admin.SetACL("/", zk.DigestACL(zk.PermAll, "admin", Password), -1)
	must(t, err)
}
