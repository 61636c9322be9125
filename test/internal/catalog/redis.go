package catalog

import (
	"cmp"
	"context"
	"io"
	"net"
	"regexp"
	"slices"
	"strings"
	"testing"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/redis"
)

// FencedUser is the Redis user of FencedURL, who may also increment.
const FencedUser = "shop"

func redisSetups() []Setup {
	return []Setup{
		{Name: "redis", Page: "redis", deploy: deployRedis},
		{Name: "redis-client", Page: "redis", deploy: deployRedis, client: hookedRedisClient},
		{Name: "redis-sentinel", Page: "redis", deploy: deployRedisSentinel},
		{Name: "redis-cluster", Page: "redis", deploy: deployRedisCluster},
	}
}

// Redis is the Admin of Redis and Redlock. The administrator is the default user, who has no
// password. Roles are those at the start.
type Redis struct {
	Masters   []*testserver.Redis
	Replicas  []*testserver.Redis // in a Cluster, one for each of Masters
	Sentinels []*testserver.Redis
	// Options start another server like these, with the same users.
	Options testserver.RedisOptions
}

// Client returns the administrator's client of one server. It ends with the test.
func (*Redis) Client(t testing.TB, server *testserver.Redis) *goredis.Client {
	c := goredis.NewClient(&goredis.Options{Addr: server.Addr(), TLSConfig: clientTLS(t, server.Certs()), ReadTimeout: timeout})
	t.Cleanup(func() { _ = c.Close() })
	return c
}

// RedisRules returns the ACL rules of the Redis page for a prefix, and the optional rights,
// which the page must name.
func RedisRules(t testing.TB, prefix string, optional ...string) []string {
	page := PagePath("redis")
	for _, right := range optional {
		Printed(t, page, regexp.QuoteMeta(strings.ReplaceAll(right, "|", `\|`))+`\b`) // as in a table
	}
	rules := Printed(t, page, `(?m)^~app:\* .*(\n\+.*)*`)[0][0]
	return append(strings.Fields("on >"+Password+" "+strings.ReplaceAll(rules, "app:", prefix)), optional...)
}

// redisOptions are those of a server whose users have these rights too.
func redisOptions(t testing.TB, o Options, rights ...string) testserver.RedisOptions {
	return testserver.RedisOptions{Own: true, Stock: !o.Tuned, TLS: o.TLS, Args: slices.Concat(
		[]string{"--user", User}, RedisRules(t, cmp.Or(o.Prefix, "interlock:"), slices.Concat(o.Rights, rights)...),
		[]string{"--user", FencedUser}, RedisRules(t, cmp.Or(o.Prefix, "interlock:"), append([]string{"+incr"}, rights...)...),
		o.Settings)}
}

// redisGroupOptions are those of servers that replicate and announce each other.
func redisGroupOptions(t testing.TB, o Options, rights ...string) testserver.RedisOptions {
	options := redisOptions(t, o, rights...)
	options.ConfigFile, options.Announce = true, o.Route
	options.Args = append(options.Args, "--repl-diskless-sync-delay", "0") // or the start takes 5 s longer
	return options
}

func (r *Redis) deployment(url string) *Deployment {
	r.Options.CertsOf = r.Masters[0]
	return &Deployment{
		URL: url, FencedURL: WithQuery(strings.Replace(url, "//"+User+":", "//"+FencedUser+":", 1), "fencing=counter"),
		Certs: r.Masters[0].Certs(), Servers: servers(slices.Concat(r.Masters, r.Replicas, r.Sentinels)), Admin: r,
	}
}

func deployRedis(t testing.TB, o Options) *Deployment {
	r := &Redis{Options: redisOptions(t, o)}
	r.Masters = append(r.Masters, testserver.NeedRedis(t, r.Options))
	return r.deployment(o.url("redis", r.Masters[0].Addr()))
}

func deployRedisSentinel(t testing.TB, o Options) *Deployment {
	options := redisGroupOptions(t, o)
	s := testserver.NeedRedisSentinelsWith(t, 2, 3, options)
	r := &Redis{Masters: []*testserver.Redis{s.Master}, Replicas: s.Replicas, Sentinels: s.Sentinels, Options: options}
	return r.deployment(o.url("redis", s.Addrs()...) + "?sentinel=" + testserver.SentinelMaster)
}

func deployRedisCluster(t testing.TB, o Options) *Deployment {
	options := redisGroupOptions(t, o, "+cluster|slots", "+asking")
	options.Cluster = true
	c := testserver.NeedReplicatedRedisCluster(t, 3, options)
	r := &Redis{Masters: c.Nodes, Replicas: c.Replicas, Options: options}
	return r.deployment(o.url("redis", c.Addrs()...))
}

func hookedRedisClient(ctx context.Context, url string, opts []lock.SetupOption) (lock.Locker, io.Closer, error) {
	u, err := driver.ParseURL(url)
	if err != nil {
		return nil, nil, err
	}
	o := redis.Options{Prefix: u.Str("prefix", ""), Counter: u.Choice("fencing", "none", "none", "counter") == "counter"}
	if err := u.Check(); err != nil {
		return nil, nil, err
	}
	password, _ := u.Password()
	client := goredis.NewClient(&goredis.Options{Addr: u.Addrs("6379")[0], Username: u.User, Password: password})
	client.AddHook(passingHook{})
	l, err := redis.New(ctx, client, o, opts...)
	return l, client, err
}

// passingHook wraps every call, as a hook for tracing does.
type passingHook struct{}

func (passingHook) DialHook(next goredis.DialHook) goredis.DialHook {
	return func(ctx context.Context, network, addr string) (net.Conn, error) { return next(ctx, network, addr) }
}

func (passingHook) ProcessHook(next goredis.ProcessHook) goredis.ProcessHook {
	return func(ctx context.Context, cmd goredis.Cmder) error { return next(ctx, cmd) }
}

func (passingHook) ProcessPipelineHook(next goredis.ProcessPipelineHook) goredis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []goredis.Cmder) error { return next(ctx, cmds) }
}
