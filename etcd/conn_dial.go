package etcd

import (
	"context"
	"net"
	"net/http"
	"net/url"
	"slices"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/interlock-go/lock/internal/storekit/dialer"
)

// connector makes the connections of a client that the store owns.
type connector struct {
	*dialer.Dialer
	config clientv3.Config // without the user
	direct bool            // no HTTP proxy is configured, which only gRPC's own dialer would use
	last   sync.Map        // the latest net.Conn of each endpoint
}

func newConnector(config clientv3.Config) *connector {
	c := &connector{config: config, direct: !slices.ContainsFunc(config.Endpoints, hasHTTPProxy)}
	c.config.Username, c.config.Password = "", ""
	c.Dialer = dialer.New(dialer.Config{Probe: c.probe})
	if c.direct {
		c.config.DialOptions = slices.Concat(config.DialOptions, []grpc.DialOption{grpc.WithContextDialer(c.dial)})
	}
	return c
}

func hasHTTPProxy(endpoint string) bool {
	proxy, _ := http.ProxyFromEnvironment(&http.Request{URL: &url.URL{Scheme: "https", Host: endpoint}})
	return proxy != nil
}

func (c *connector) dial(ctx context.Context, endpoint string) (net.Conn, error) {
	conn, err := c.Dial(ctx, "tcp", endpoint)
	if err == nil {
		c.last.Store(endpoint, conn)
	}
	return conn, err
}

// probe checks on a new connection that a member can serve. It saves the cost of a login: a
// member confirms its leader before it checks the rights for a read.
func (c *connector) probe(ctx context.Context, endpoint string) error {
	config := c.config
	config.Endpoints = []string{endpoint}
	client, err := clientv3.New(config)
	if err != nil {
		return err
	}
	defer client.Close() //nolint:errcheck // the answer is there
	_, err = pb.NewKVClient(client.ActiveConnection()).Range(clientv3.WithRequireLeader(ctx), &pb.RangeRequest{Key: []byte{0}, CountOnly: true})
	if err = clientv3.ContextError(ctx, err); refused(err) {
		return nil
	}
	return err
}
