package etcd

import (
	"context"
	"errors"
	"net"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/interlock-go/lock/internal/base/await"
	"github.com/interlock-go/lock/internal/storekit/dialer"
)

// dialTimeout allows for distant servers: TCP, TLS and HTTP/2 take several round trips.
const dialTimeout = 5 * time.Second

// connect returns a client. With a user, creating the client includes a login, which
// ignores ctx. The client opens its connections here, once and for all: if they were
// replaced (see reconnect) while the first request opens them, or one after a long rest,
// it would fail.
func (c *connector) connect(ctx context.Context, user, password string) (*clientv3.Client, error) {
	if c.direct {
		if err := c.Await(ctx, c.config.Endpoints, 0); err != nil {
			return nil, err
		}
	}
	config, auth := c.config, &logins{config: c.config}
	config.Username, config.Password = user, password
	config.DialOptions = append(slices.Clip(config.DialOptions), grpc.WithChainUnaryInterceptor(auth.intercept))
	client, err := await.Call(ctx, func() (*clientv3.Client, error) { return clientv3.New(config) },
		func(late *clientv3.Client) { _ = late.Close() })
	if err == nil {
		client.ActiveConnection().Connect()
	}
	return client, err
}

// ping checks that a member answers, even without a quorum. Unlike the client's own calls it
// fails as soon as no connection can be made, with the cause.
func (st *store) ping(ctx context.Context) error {
	_, err := hedge(ctx, st, new(hedgeState), func(ctx context.Context) (*pb.RangeResponse, error) {
		res, err := pb.NewKVClient(st.client.ActiveConnection()).Range(ctx, &pb.RangeRequest{Key: []byte(st.prefix), Serializable: true})
		return res, clientv3.ContextError(ctx, err)
	})
	if errors.Is(err, rpctypes.ErrPermissionDenied) {
		return nil
	}
	return classifyError(err)
}

// replaceConns reconnects as soon as a new connection, to the next address of any endpoint,
// works. A connection can fall silent for good, and the client's pings find that only after
// 13 s, when a lock may be lost. dialer.Replace would close the old connections at once, and
// with them the requests that busy servers are about to answer.
func (st *store) replaceConns() {
	generation := st.connGeneration()
	for _, endpoint := range st.own.config.Endpoints {
		if conn, ok := st.own.last.Load(endpoint); ok {
			dialer.Avoid(conn.(net.Conn))
		}
		st.bg.Go(func() {
			ctx, cancel := context.WithTimeout(st.life, dialTimeout+requestTimeout)
			defer cancel()
			if st.own.probe(ctx, endpoint) == nil {
				st.reconnect(generation)
			}
		})
	}
}

// reconnect makes the client open new connections, unless it has done so since generation.
// Requests that are under way may still be answered on the old connections. Those that still
// wait for a connection fail, and hedge sends them again.
func (st *store) reconnect(generation <-chan struct{}) {
	st.connMu.Lock()
	defer st.connMu.Unlock()
	if st.reconnected != generation {
		return
	}
	close(st.reconnected)
	st.reconnected = make(chan struct{})
	st.client.SetEndpoints()
	st.client.SetEndpoints(st.own.config.Endpoints...)
}

// connGeneration returns a channel that the next reconnect closes. It waits for one in
// progress, during which the client has no endpoints.
func (st *store) connGeneration() <-chan struct{} {
	st.connMu.Lock()
	defer st.connMu.Unlock()
	return st.reconnected
}
