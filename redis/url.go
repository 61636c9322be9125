package redis

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/detail"
	"github.com/interlock-go/lock/internal/storekit/urlparam"
	"github.com/interlock-go/lock/internal/stores/redisconn"
	"github.com/interlock-go/lock/redis/internal/transport"
)

func init() { driver.Register(open, "redis", "rediss", "valkey", "valkeys", "unix") }

// spellings has the names of rueidis, Lettuce and Symfony for Sentinels and Clusters.
var spellings = urlparam.Table{
	urlparam.Alias("sentinel", "master_set sentinelMasterId"),
	urlparam.Secret("sentinel_user", "sentinel_username sentinelUsername"),
	urlparam.Secret("sentinel_password", "sentinelPassword"),
	urlparam.Refuse("redis_sentinel sentinel_master service_name", "write sentinel=NAME"),
	urlparam.Refuse("sentinel_fallback", "list all Sentinels as hosts, as in redis://s1,s2,s3?sentinel=NAME"),
	urlparam.RefuseUnless("redis_cluster", "false", "write cluster=true"),
}

// open makes a store from a URL: see the package comment.
func open(ctx context.Context, u *driver.URL) (driver.Store, error) {
	a, o := parse(u)
	if err := u.Check(); err != nil {
		return nil, err
	}
	st, err := newStore(o, func(o transport.Options) (*transport.Client, error) { return transport.Dial(ctx, &a, o) })
	if err != nil {
		return nil, err
	}
	return st, nil
}

func parse(u *driver.URL) (transport.Address, Options) {
	a := parseAddress(u)
	o := Options{
		Prefix:         u.Str("prefix", ""),
		RawKeys:        u.Bool("raw_keys", false),
		Replicas:       u.Int("replicas", 0, 0, 100),
		ReplicaTimeout: u.Duration("replica_timeout", time.Second),
		Counter:        redisconn.WantsCounter(u),
		AllowEviction:  u.Choice("eviction", "refuse", "refuse", "allow") == "allow",
	}
	if o.Replicas == 0 && u.Has("replicas") {
		o.Replicas = NoReplicaChecks
	}
	limit := transport.IOTimeout
	if o.Replicas > 0 {
		limit = min(limit, a.ClientOptions().ReadTimeout)
	}
	if o.ReplicaTimeout == 0 || o.ReplicaTimeout >= limit {
		u.Mistake("replica_timeout %v must be positive, below %v and below read_timeout", o.ReplicaTimeout, transport.IOTimeout)
	} else if err := o.check(); err != nil {
		u.Mistake("%s", detail.Of(err))
	}
	return a, o
}

func parseAddress(u *driver.URL) transport.Address {
	socket := u.Socket()
	server := *u // after that call, the copy shares u's parameters and mistakes
	secure := "rediss"
	switch u.Scheme {
	case "valkey", "valkeys":
		secure = "valkeys"
	case "unix":
		if u.Hosts != nil || socket != "" || u.Path == "" {
			u.Mistake("unix:// requires the absolute path of a Redis socket, as in unix:///run/redis.sock?db=0")
		}
		socket = "/" + u.Path
		server.Path = ""
	}
	if u.Has("addr") {
		for addr := range strings.SplitSeq(u.Str("addr", ""), ",") {
			if more, err := driver.ParseURL("redis://" + addr); err != nil || !slices.Equal(more.Hosts, []string{addr}) {
				u.Mistake("parameter %q must be host:port", "addr")
			}
			server.Hosts = append(slices.Clip(server.Hosts), addr)
		}
	}
	s := spellings.Read(u)
	a := transport.Address{Access: redisconn.ParseAccess(&server, secure), Master: u.Str(s.Name("sentinel"), ""), Addrs: server.Addrs("6379")}
	var user, password string
	if u.Has("master_name") { // go-redis' form, with its default port
		if a.Master = u.Str("master_name", ""); a.Master == "" || s.Has("sentinel") {
			u.Mistake("give either sentinel=NAME or master_name=NAME")
		}
		user = u.User
		password, _ = u.Password()
	} else if a.Master != "" {
		a.Addrs = server.Addrs("26379")
	}
	a.SentinelUser = redisconn.Merge(u, s.Name("sentinel_user"), user)
	a.SentinelPassword = redisconn.Merge(u, s.Name("sentinel_password"), password)
	a.Cluster = u.Bool("cluster", len(a.Addrs) > 1 && a.Master == "")
	if a.Unix = socket != ""; a.Unix {
		a.Addrs = append(a.Addrs, socket)
	}
	severalServers := len(a.Addrs) > 1 || a.Cluster || a.Master != ""
	switch {
	case len(a.Addrs) == 0:
		u.Mistake("no host: write %s://localhost:6379", u.Scheme)
	case a.Unix && (severalServers || a.TLS != nil):
		u.Mistake("a Unix socket cannot be combined with TLS, a Cluster or Sentinels")
	case a.Master != "" && a.Cluster:
		u.Mistake("sentinel and cluster are mutually exclusive")
	case a.Master == "" && (a.SentinelUser != "" || a.SentinelPassword != ""):
		u.Mistake("sentinel_user and sentinel_password require sentinel=NAME with the master's name")
	case a.SentinelUser != "" && a.SentinelPassword == "" && u.Has("sentinel_auth_empty_password") && u.Bool("sentinel_auth_empty_password", false):
		u.Mistake("sentinel_auth_empty_password is not supported: for a user with nopass, give any sentinel_password")
	case a.Master == "" && !a.Cluster && len(a.Addrs) > 1:
		u.Mistake("several hosts require cluster=true, or sentinel=NAME for Sentinels")
	case a.Cluster && a.DB != 0:
		u.Mistake("a Cluster supports only database 0")
	}
	return a
}
