package redisconn

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/storekit/errclass"
)

// Cluster is a ClusterClient that has a Pool for each node. Its pipelines follow no redirections:
// see Redirects.
type Cluster struct {
	*goredis.ClusterClient
	seeds          []string
	options        goredis.Options // of a node
	refuseEviction bool

	mu     sync.Mutex
	pools  map[string]*Pool // by address
	closed bool
}

// NewCluster returns a Cluster with options from Access.Options. secure is nil without TLS.
func NewCluster(o *goredis.UniversalOptions, secure *tls.Config, refuseEviction bool) *Cluster {
	c := &Cluster{seeds: slices.Clone(o.Addrs), options: *o.Simple(), refuseEviction: refuseEviction, pools: make(map[string]*Pool)}
	options := o.Cluster()
	options.TLSConfig = secure // only selects the TLS ports of CLUSTER SHARDS: the Dialer does the handshake
	options.NewClient = func(o *goredis.Options) *goredis.Client {
		node := goredis.NewClient(o)
		node.AddHook(topologyHook{routeHook{c.Pool(o.Addr)}})
		return node
	}
	c.ClusterClient = goredis.NewClusterClient(options)
	c.options.PoolSize = c.Options().PoolSize
	return c
}

// Pool returns the Pool of the node at addr.
func (c *Cluster) Pool(addr string) *Pool {
	c.mu.Lock()
	defer c.mu.Unlock()
	p := c.pools[addr]
	if p == nil {
		o := c.options
		o.Addr = addr
		template := goredis.NewClient(&o) // it fills in the defaults
		p = NewOwnPool(template, c.refuseEviction)
		_ = template.Close()
		p.seeds = c.seeds
		p.maxAge = max(p.maxLifetime, redialDelay)
		c.pools[addr] = p
		if c.closed {
			_ = p.Close()
		}
	}
	return p
}

// Close closes the client and the Pools.
func (c *Cluster) Close() error {
	errs := []error{c.ClusterClient.Close()}
	c.mu.Lock()
	c.closed = true
	pools := maps.Clone(c.pools)
	c.mu.Unlock()
	for _, p := range pools {
		errs = append(errs, p.Close())
	}
	return errors.Join(errs...)
}

// askSeeds returns err, the error of a login, as a refusal only if all seeds of the Cluster refuse
// too. go-redis reports the error of any one node, and another server may have that address by now.
func (p *Pool) askSeeds(ctx context.Context, err error) error {
	for _, seed := range p.seeds {
		if seed == p.options.Addr || !errors.Is(Explain(err), lock.ErrRefused) {
			continue
		}
		c, seedErr := p.connectTo(ctx, seed, false)
		if seedErr == nil {
			c.close()
			seedErr = fmt.Errorf("%s accepts the login, but %s does not", seed, p.options.Addr)
		}
		err = loginError([]errclass.Attempt{{Err: err}, {Err: seedErr}})
	}
	return err
}
