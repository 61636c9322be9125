//go:build unix

package acceptance

import (
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock/internal/testrig/testserver"
)

// variant is a URL of a store. Together the variants have every documented parameter.
type variant struct {
	store, name string
	query       string // $CA, $CERT, $KEY, $PASSFILE and $SERVICEFILE are files
	setup       setup
	deploy      func(*testing.T, setup) *deployment // nil: that of the store
}

// The parameters of every Locker are in two sets, since those of the second hide the first's.
const (
	renewed   = "ttl=18s&grace=1s&max_hold=10m&owner=web-1"
	tokenBase = "&token_base=4000000000000000000"
	unrenewed = "renew=false&min_hold=100ms"
	tlsFiles  = "&ca=$CA&cert=$CERT&key=$KEY"
)

var variants = []variant{
	{store: "file", name: "renewed", query: strings.Replace(renewed, "&grace=1s", "", 1) + tokenBase},
	{store: "file", name: "unrenewed", query: unrenewed + "&prefix=team/app"},
	{store: "redis", name: "tls", query: renewed + tokenBase + tlsFiles + "&prefix=app:&fencing=counter&eviction=allow&pool_size=4",
		setup: setup{tls: true, prefix: "app:", rights: []string{"+scan", "+incr"}}},
	{store: "redis", name: "cluster", query: unrenewed + "&cluster=true",
		setup: setup{rights: []string{"+scan", "+cluster|slots", "+command"}}, deploy: deployRedisCluster},
	{store: "redis", name: "sentinel", query: "sentinel=" + testserver.SentinelMaster + "&sentinel_user=watcher&sentinel_password=" + password + "&replicas=1&replica_timeout=2s",
		setup: setup{rights: []string{"+scan", "+wait"}}, deploy: deployRedisSentinel},
	{store: "redlock", name: "tls", query: renewed + tokenBase + tlsFiles + "&prefix=app:&fencing=counter&quarantine=off&node_timeout=2s&eviction=allow&pool_size=4",
		setup: setup{tls: true, prefix: "app:", rights: []string{"+scan"}}},
	{store: "redlock", name: "plain", query: unrenewed + "&quarantine=off&max_ttl=45s", setup: setup{rights: []string{"+scan"}}},
	{store: "redis", name: "raw", query: "raw_keys=true&prefix=app:", setup: setup{prefix: "app:", rights: []string{"+scan"}}},
	{store: "redlock", name: "raw", query: "raw_keys=true&prefix=app:&quarantine=off", setup: setup{prefix: "app:", rights: []string{"+scan"}}},
	{store: "etcd", name: "tls", query: renewed + tokenBase + tlsFiles, setup: setup{tls: true}},
	{store: "etcd", name: "plain", query: unrenewed + "&leading_slash=true&prefix=/interlock/", setup: setup{prefix: "/interlock/"}},
	{store: "zookeeper", name: "tls", query: renewed + tokenBase + tlsFiles + "&acl=creator", setup: setup{tls: true}},
	{store: "zookeeper", name: "plain", query: unrenewed + "&tick=2s&acl=open&prefix=interlock"},
	{store: "postgres", name: "tls", query: renewed + tokenBase + "&sslmode=verify-full&sslrootcert=$CA&sslcert=$CERT&sslkey=$KEY&sslpassword=" + password +
		"&sslsni=0&sslnegotiation=postgres&channel_binding=require&require_auth=scram-sha-256", setup: setup{tls: true}},
	{store: "postgres", name: "plain", query: unrenewed + "&prefix=app&lock_prefix=app&lock_max_waiters=2&connect_timeout=10&application_name=shop" +
		"&target_session_attrs=read-write&passfile=$PASSFILE&service=shop&servicefile=$SERVICEFILE"},
	{store: "mysql", name: "tls", query: renewed + tlsFiles, setup: setup{tls: true}},
	{store: "mysql", name: "plain", query: unrenewed + "&prefix=shop:"},
	{store: "postgres+table", name: "tls", query: renewed + tokenBase + "&sslmode=verify-full&sslrootcert=$CA", setup: setup{tls: true}},
	{store: "postgres+table", name: "plain", query: unrenewed + "&prefix=shop&table=public.interlock_lease"},
	{store: "mysql+table", name: "tls", query: renewed + tokenBase + tlsFiles, setup: setup{tls: true}},
	{store: "mysql+table", name: "plain", query: unrenewed + "&prefix=shop&table=test.interlock_lease"},
	{store: "kubernetes", name: "renewed", query: renewed + tokenBase + "&server=$SERVER"},
	{store: "kubernetes", name: "unrenewed", query: unrenewed + "&prefix=shop&context=test"},
}

// refused are parameters that need what a store lacks: expiry or tokens.
var refused = map[string]string{"file": "grace=1s", "redlock": "token_base=1", "mysql": "token_base=1"}

func parseQuery(t *testing.T, query string) url.Values {
	values, err := url.ParseQuery(query)
	must(t, err)
	return values
}

func TestEveryParameterIsCovered(t *testing.T) {
	common := documentedParameters(t, "../../docs/urls.md")
	for store := range stores {
		query := refused[store]
		for _, v := range variants {
			if v.store == store {
				query += "&" + v.query
			}
		}
		if store == "kubernetes" {
			query += "&kubeconfig=" // in each of its URLs
		}
		covered := parseQuery(t, query)
		documented := slices.Concat(common, documentedParameters(t, storePage(store)))
		for _, name := range documented {
			if !covered.Has(name) {
				t.Errorf("%s: no variant has the documented parameter %s", store, name)
			}
		}
		if advisory, ok := strings.CutSuffix(store, "+table"); ok { // its page refers to their connection parameters
			documented = append(documented, documentedParameters(t, storePage(advisory))...)
		}
		for name := range covered {
			if !slices.Contains(documented, name) {
				t.Errorf("%s: no table in the docs has the parameter %s", store, name)
			}
		}
	}
}

func TestRefusedParameters(t *testing.T) {
	t.Parallel()
	for store, query := range refused {
		w := newWorkspace(t, deploy(t, store, setup{}).url+"?"+query)
		w.run("job", shortJob, "nightly").exits(exitUsage)
		w.ranOnce(0, 1)
	}
}

// start deploys the variant and returns its URL.
func (v variant) start(t *testing.T) string {
	var d *deployment
	if v.deploy == nil {
		d = deploy(t, v.store, v.setup)
	} else {
		startups.do(func() { d = v.deploy(t, v.setup) })
	}
	base := d.url
	query := os.Expand(v.query, func(name string) string {
		switch name {
		case "CA":
			return d.certs.CA
		case "CERT":
			return d.certs.Cert
		case "KEY":
			return d.certs.Key
		case "SERVER":
			return d.servers[0].(*testserver.Kubernetes).Server()
		case "PASSFILE":
			base = strings.Replace(base, ":"+password, "", 1)
			return writeFile(t, filepath.Join(t.TempDir(), "pgpass"), "*:*:app:app:"+password+"\n", 0o600)
		case "SERVICEFILE":
			return writeFile(t, filepath.Join(t.TempDir(), "pg_service.conf"), "[shop]\nsslmode=disable\n", 0o600)
		}
		t.Fatalf("unknown variable $%s", name)
		return ""
	})
	return withQuery(base, query)
}

func redisCommand(t *testing.T, r *testserver.Redis, words ...string) {
	c := redis.NewClient(&redis.Options{Addr: r.Addr(), ReadTimeout: timeout})
	defer c.Close()
	var args []any
	for _, word := range words {
		args = append(args, word)
	}
	must(t, c.Do(bounded(t), args...).Err())
}

func addRedisUser(t *testing.T, r *testserver.Redis, s setup) {
	redisCommand(t, r, append([]string{"acl", "setuser", "app"}, redisRules(t, "interlock:", s.rights...)...)...)
}

func deployRedisCluster(t *testing.T, s setup) *deployment {
	cluster := testserver.NeedRedisCluster(t, 3)
	for _, node := range cluster.Nodes {
		redisCommand(t, node, "config", "set", "cluster-node-timeout", "15000") // the stock value
		addRedisUser(t, node, s)
	}
	return &deployment{url: s.url("redis", cluster.Nodes[0].Addr())}
}

func deployRedisSentinel(t *testing.T, s setup) *deployment {
	group := testserver.NeedRedisSentinels(t, 1, 1)
	sentinel := group.Sentinels[0]
	redisCommand(t, sentinel, "sentinel", "set", testserver.SentinelMaster, "down-after-milliseconds", "30000") // the stock value
	redisCommand(t, sentinel, "acl", "setuser", "watcher", "on", ">"+password, "allchannels", "+@all")
	redisCommand(t, sentinel, "acl", "setuser", "default", "off")
	addRedisUser(t, group.Master, s)
	addRedisUser(t, group.Replicas[0], s)
	return &deployment{url: s.url("redis", sentinel.Addr())}
}
