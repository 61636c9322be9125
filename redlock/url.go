package redlock

import (
	"cmp"
	"context"
	"errors"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/detail"
	"github.com/interlock-go/lock/internal/storekit/urltls"
	"github.com/interlock-go/lock/internal/stores/redisconn"
)

func init() { driver.Register(open, "redlock", "redlocks") }

// dialTimeout bounds each step in the making of a connection, but the DNS look-up.
const dialTimeout = 3 * time.Second

// defaultPoolSize is enough for all calls that package lock makes at a time, and for
// earlier ones that still hang.
const defaultPoolSize = 8

func parseOptions(u *driver.URL) (Options, redisconn.Access, error) {
	o := Options{
		Prefix:        u.Str("prefix", ""),
		NodeTimeout:   u.Duration("node_timeout", 0),
		MaxTTL:        u.Duration("max_ttl", defaultMaxTTL),
		Counter:       redisconn.WantsCounter(u),
		RawKeys:       u.Bool("raw_keys", false),
		AllowEviction: u.Choice("eviction", "refuse", "refuse", "allow") == "allow",
	}
	if u.Choice("quarantine", "on", "on", "off") == "off" {
		o.Quarantine = Off
	}
	access := redisconn.ParseAccess(u, "redlocks")
	if len(u.Hosts) == 0 {
		u.Mistake("missing hosts; want %s://h1,h2,h3", u.Scheme)
	}
	checked := o // newStore needs to see what was not set
	if err := checked.check(); err != nil {
		u.Mistake("%s", detail.Of(err))
	}
	return o, access, u.Check()
}

// open makes a store from a URL: see the package comment.
func open(ctx context.Context, u *driver.URL) (driver.Store, error) {
	o, access, err := parseOptions(u)
	if err != nil {
		return nil, err
	}
	urltls.LoadSystemCAs(ctx, access.TLS)
	var clients []*goredis.Client
	dialer := access.OpenDialer(dialTimeout)
	closeAll := func() error {
		defer dialer.Close()
		var errs []error
		for _, c := range clients {
			errs = append(errs, c.Close())
		}
		return errors.Join(errs...)
	}
	for i, addr := range u.Addrs("6379") {
		options := access.Options(dialTimeout, dialTimeout)
		options.Username, options.Password = access.Login(i)
		options.Addrs = []string{addr}
		options.PoolSize = cmp.Or(options.PoolSize, defaultPoolSize)
		clients = append(clients, goredis.NewClient(options.Simple()))
	}
	st, err := newStore(ctx, clients, o)
	if err != nil {
		return nil, errors.Join(err, closeAll())
	}
	st.owned = closeAll
	return st, nil
}
