//go:build unix

package acceptance

import (
	"cmp"
	"context"
	"crypto/tls"
	"database/sql"
	"io"
	"log"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	_ "github.com/go-sql-driver/mysql"
	"github.com/go-zookeeper/zk"
	_ "github.com/jackc/pgx/v5/stdlib"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/testrig/testserver"
)

// password is that of every user. No process may print it.
const password = "s3cret-of-the-app"

// stores start stock servers, and create a user with the rights that the store's page lists.
var stores = map[string]func(testing.TB, setup) *deployment{
	"file":      deployFile,
	"redis":     deployRedis,
	"redlock":   deployRedlock,
	"etcd":      deployEtcd,
	"zookeeper": deployZooKeeper,
	"postgres":  deployPostgres,
	"mysql":     deployMySQL,

	"postgres+table": deployPostgresTable,
	"mysql+table":    deployMySQLTable,
	"kubernetes":     deployKubernetes,
}

// setup is how a deployment differs from the simplest one.
type setup struct {
	tls     bool
	members int      // of etcd and ZooKeeper
	prefix  string   // for which a user of Redis, etcd or ZooKeeper has rights
	rights  []string // a Redis user's optional rights
}

// url returns the URL of the user app, without a path.
func (s setup) url(scheme string, addrs ...string) string {
	if s.tls {
		scheme += "s"
	}
	return scheme + "://app:" + password + "@" + strings.Join(addrs, ",")
}

type server interface{ Restart() error }

// deployment is a running store.
type deployment struct {
	url       string
	fencedURL string            // gives tokens; empty if the store has none
	certs     *testserver.Certs // with setup.tls

	database *testserver.Postgres // for the data of applications

	servers          []server // what a planned restart goes through, one by one
	restartEndsLocks bool
	quarantined      bool // new servers grant nothing at first
}

func deploy(t testing.TB, store string, s setup) (d *deployment) {
	startups.do(func() { d = stores[store](t, s) })
	return d
}

func (d *deployment) awaitQuarantine(t testing.TB) {
	if d.quarantined {
		locker := open(t, d.url)
		must(t, lock.Do(bounded(t), locker, t.Name(), func(context.Context, *lock.Handle) error { return nil }))
		must(t, locker.Close())
		time.Sleep(5 * time.Second) // for the server that was not needed for a majority
	}
}

func deployFile(t testing.TB, _ setup) *deployment {
	url := "file://" + filepath.Join(t.TempDir(), "locks")
	return &deployment{url: url, fencedURL: url}
}

func startRedis(t testing.TB, s setup, args ...string) *testserver.Redis {
	app := redisRules(t, cmp.Or(s.prefix, "interlock:"), s.rights...)
	return testserver.NeedRedis(t, testserver.RedisOptions{Stock: true, TLS: s.tls, Args: slices.Concat([]string{"--user", "app"}, app, args)})
}

func deployRedis(t testing.TB, s setup) *deployment {
	r := startRedis(t, s, append([]string{"--user", "shop"}, redisRules(t, "interlock:", "+incr")...)...)
	url := s.url("redis", r.Addr())
	return &deployment{
		url: url, fencedURL: strings.Replace(url, "//app:", "//shop:", 1) + "?fencing=counter",
		certs: r.Certs(), servers: []server{r},
	}
}

func deployRedlock(t testing.TB, s setup) *deployment {
	for right := range strings.SplitSeq(printed(t, storePage("redlock"), `(?m)^\| Rights needed .*`)[0][0], "`") {
		if strings.HasPrefix(right, "+") {
			s.rights = append(s.rights, right)
		}
	}
	first := startRedis(t, s)
	addrs := []string{first.Addr()}
	for range 2 {
		// Each server has a CA of its own, and the client's certificate is of the first.
		r := startRedis(t, s, "--tls-auth-clients", "no")
		if s.tls {
			writeFile(t, first.Certs().CA, readFile(t, first.Certs().CA)+readFile(t, r.Certs().CA), 0o600)
		}
		addrs = append(addrs, r.Addr())
	}
	return &deployment{
		url: s.url("redlock", addrs...), fencedURL: s.url("redlock", addrs...) + "?fencing=counter",
		certs: first.Certs(), quarantined: true,
		servers: []server{first}, // the next may follow only after max_ttl
	}
}

func clientTLS(t testing.TB, certs *testserver.Certs) *tls.Config {
	if certs == nil {
		return nil
	}
	config, err := certs.Client()
	must(t, err)
	return config
}

func clustered(url string, members testserver.Members, certs *testserver.Certs) *deployment {
	d := &deployment{url: url, fencedURL: url, certs: certs}
	for _, m := range members {
		d.servers = append(d.servers, m)
	}
	return d
}

func deployEtcd(t testing.TB, s setup) *deployment {
	e := testserver.NeedEtcd(t, testserver.EtcdOptions{Stock: true, TLS: s.tls, Members: s.members})
	admin, err := clientv3.New(clientv3.Config{Endpoints: e.Addrs(), TLS: clientTLS(t, e.Certs())})
	must(t, err)
	defer admin.Close()
	ctx := bounded(t)
	ok := func(_ any, err error) { t.Helper(); must(t, err) }
	grant := printed(t, storePage("etcd"), `etcdctl role grant-permission (\S+) (\S+) --prefix (\S+)`)[0]
	role, prefix := grant[1], cmp.Or(s.prefix, grant[3])
	permission, err := clientv3.StrToPermissionType(grant[2])
	must(t, err)
	ok(admin.RoleAdd(ctx, role))
	ok(admin.RoleGrantPermission(ctx, role, prefix, clientv3.GetPrefixRangeEnd(prefix), permission))
	for user, role := range map[string]string{"root": "root", "app": role} {
		ok(admin.UserAdd(ctx, user, password))
		ok(admin.UserGrantRole(ctx, user, role))
	}
	ok(admin.AuthEnable(ctx))
	return clustered(s.url("etcd", e.Addrs()...), e.Members, e.Certs())
}

func deployZooKeeper(t testing.TB, s setup) *deployment {
	z := testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{Stock: true, TLS: s.tls, Members: s.members})
	config := clientTLS(t, z.Certs())
	admin, _, err := zk.Connect(z.Addrs(), defaultTTL, zk.WithLogger(log.New(io.Discard, "", 0)),
		zk.WithDialer(func(network, addr string, _ time.Duration) (net.Conn, error) {
			dialer := &net.Dialer{Timeout: defaultTTL}
			if config == nil {
				return dialer.Dial(network, addr)
			}
			return tls.DialWithDialer(dialer, network, addr, config)
		}))
	must(t, err)
	defer admin.Close()
	await(t, "a ZooKeeper session", func() bool { return admin.State() == zk.StateHasSession })
	create := printed(t, storePage("zookeeper"), `(?m)^create (\S+) "" digest:.*:([cdrwa]+)$`)[0]
	var permissions int32
	for _, letter := range create[2] {
		permissions |= map[rune]int32{'c': zk.PermCreate, 'd': zk.PermDelete, 'r': zk.PermRead, 'w': zk.PermWrite, 'a': zk.PermAdmin}[letter]
	}
	if s.prefix != "" {
		create[1] = "/" + s.prefix
	}
	_, err = admin.Create(create[1], nil, 0, zk.DigestACL(permissions, "app", password))
	must(t, err)
	_, err = admin.SetACL("/", zk.DigestACL(zk.PermAll, "admin", password), -1)
	must(t, err)
	return clustered(s.url("zookeeper", z.Addrs()...), z.Members, z.Certs())
}

func execSQL(t testing.TB, driver, source string, statements ...string) *sql.DB {
	t.Helper()
	db, err := sql.Open(driver, source)
	must(t, err)
	t.Cleanup(func() { db.Close() })
	for _, s := range statements {
		_, err := db.ExecContext(bounded(t), s)
		must(t, err)
	}
	return db
}

func deployPostgres(t testing.TB, s setup) *deployment {
	printed(t, storePage("postgres"), `Rights needed \| to log in`)
	p := testserver.NeedPostgres(t, testserver.PostgresOptions{Stock: true, TLS: s.tls})
	hba := filepath.Join(p.Dir(), "pg_hba.conf")
	writeFile(t, hba, "host all app 127.0.0.1/32 scram-sha-256\n"+readFile(t, hba), 0o600)
	execSQL(t, "pgx", p.URL(), "SELECT pg_reload_conf()", "CREATE ROLE app LOGIN PASSWORD '"+password+"'", "CREATE DATABASE app").Close()
	url := setup{}.url("postgres", p.Addr()) + "/app"
	return &deployment{url: url, fencedURL: url, certs: p.Certs(), servers: []server{p}, restartEndsLocks: true}
}

func deployMySQL(t testing.TB, s setup) *deployment {
	printed(t, storePage("mysql"), `Rights needed \| to log in`)
	m := testserver.NeedMariaDBWith(t, testserver.MariaDBOptions{Stock: true, TLS: s.tls})
	execSQL(t, "mysql", m.DSN(), "CREATE USER app IDENTIFIED BY '"+password+"'").Close()
	return &deployment{url: s.url("mysql", m.Addrs()...), certs: m.Certs(), servers: []server{m}, restartEndsLocks: true}
}
