package redis

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/detail"
	"github.com/interlock-go/lock/internal/storekit/redisconn"
	"github.com/interlock-go/lock/internal/storekit/urlparam"
	"github.com/interlock-go/lock/internal/storekit/urltls"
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

// address is what a URL says about the server, besides Options.
type address struct {
	addrs                          []string
	cluster                        bool
	master                         string // the name that the Sentinels have for it; "" without Sentinels
	sentinelUser, sentinelPassword string
	redisconn.Access
}

// open makes a store from a URL: see the package comment.
func open(ctx context.Context, u *driver.URL) (driver.Store, error) {
	a, o := parse(u)
	if err := u.Check(); err != nil {
		return nil, err
	}
	urltls.LoadSystemCAs(ctx, a.TLS)
	client := a.client(!o.AllowEviction)
	b, err := newStore(ctx, client.UniversalClient, o, client)
	if err != nil {
		if host := strings.Join(a.addrs, ","); !strings.Contains(err.Error(), a.addrs[0]) {
			err = fmt.Errorf("%s: %w", host, err)
		}
		return nil, errors.Join(err, client.Close())
	}
	return b, nil
}

func parse(u *driver.URL) (address, Options) {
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
	limit := ioTimeout
	if o.Replicas > 0 {
		limit = min(limit, a.Options(dialTimeout, ioTimeout).ReadTimeout)
	}
	if o.ReplicaTimeout == 0 || o.ReplicaTimeout >= limit {
		u.Mistake("replica_timeout %v must be positive, below %v and below read_timeout", o.ReplicaTimeout, ioTimeout)
	} else if err := o.check(); err != nil {
		u.Mistake("%s", detail.Of(err))
	}
	return a, o
}

func parseAddress(u *driver.URL) address {
	server, socket, secure := *u, u.Socket(), "rediss" // the copy shares u's parameters
	switch u.Scheme {
	case "valkey", "valkeys":
		secure = "valkeys"
	case "unix":
		if u.Hosts != nil || socket != "" || u.Path == "" {
			u.Mistake("unix:// requires the absolute path of a Redis socket, as in unix:///run/redis.sock?db=0")
		}
		socket, server.Path = "/"+u.Path, ""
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
	a := address{Access: redisconn.ParseAccess(&server, secure), master: u.Str(s.Name("sentinel"), ""), addrs: server.Addrs("6379")}
	var user, password string
	if u.Has("master_name") { // go-redis' form, with its default port
		if a.master = u.Str("master_name", ""); a.master == "" || s.Has("sentinel") {
			u.Mistake("give either sentinel=NAME or master_name=NAME")
		}
		user = u.User
		password, _ = u.Password()
	} else if a.master != "" {
		a.addrs = server.Addrs("26379")
	}
	a.sentinelUser, a.sentinelPassword = redisconn.Merge(u, s.Name("sentinel_user"), user), redisconn.Merge(u, s.Name("sentinel_password"), password)
	a.cluster = u.Bool("cluster", len(a.addrs) > 1 && a.master == "")
	if a.Unix = socket != ""; a.Unix {
		a.addrs = append(a.addrs, socket)
	}
	switch {
	case len(a.addrs) == 0:
		u.Mistake("no host: write %s://localhost:6379", u.Scheme)
	case a.Unix && (len(a.addrs) > 1 || a.cluster || a.master != "" || a.TLS != nil):
		u.Mistake("a Unix socket cannot be combined with TLS, a Cluster or Sentinels")
	case a.master != "" && a.cluster:
		u.Mistake("sentinel and cluster are mutually exclusive")
	case a.master == "" && (a.sentinelUser != "" || a.sentinelPassword != ""):
		u.Mistake("sentinel_user and sentinel_password require sentinel=NAME with the master's name")
	case a.sentinelUser != "" && a.sentinelPassword == "" && u.Has("sentinel_auth_empty_password") && u.Bool("sentinel_auth_empty_password", false):
		u.Mistake("sentinel_auth_empty_password is not supported: for a user with nopass, give any sentinel_password")
	case a.master == "" && !a.cluster && len(a.addrs) > 1:
		u.Mistake("several hosts require cluster=true, or sentinel=NAME for Sentinels")
	case a.cluster && a.DB != 0:
		u.Mistake("a Cluster supports only database 0")
	}
	return a
}
