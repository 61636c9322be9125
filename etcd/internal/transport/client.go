// Package transport carries the etcd store's requests to one cluster. It knows keys, leases and
// watches, but nothing of locks. Its rules:
//
//  1. Commit and Get change and return only keys of the pinned cluster (identity.go). [Dial]
//     verifies each connection before it uses it. [Wrap] cannot choose the connection, so it makes
//     each transaction conditional on the cluster's marker key.
//  2. A request whose answer is late is sent again (hedge.go). So it may be carried out several
//     times, also after the call has returned, and the caller must make that harmless. A [Request]
//     tells whether it can still happen.
//  3. A request that failed may have been carried out, unless [IsRefused] says otherwise.
//  4. No lease is renewed unless the caller asks. A [KeepAlive] says when it was sent and in which
//     raft term it was answered, and the caller decides what that proves.
//  5. A watch may miss events, so the caller must also read from time to time. It may also report a
//     deletion that is older than the caller's last read.
//  6. Requests and connections of [Dial] share their logins, which are costly for the servers.
//     No header in a caller's ctx replaces them.
//
// The caller passes errors through [ClassifyError] before a user sees them.
package transport

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/base/backoff"
	"github.com/interlock-go/lock/internal/base/tasks"
	"github.com/interlock-go/lock/internal/contract"
	"github.com/interlock-go/lock/internal/storekit/clusterpin"
)

// Client sends requests to the pinned cluster. It is safe for concurrent use.
type Client struct {
	Pin         *clusterpin.Pin // belongs to connector or guard; the caller registers held locks with it
	client      *clientv3.Client
	leaseClient pb.LeaseClient // for calls that client does not offer; nil for an in-process client
	connector   *connector     // nil for a user's client
	guard       *guard         // nil unless it is a user's client
	prefix      string

	term       atomic.Uint64
	latency    latencyTracker
	hedging    chan struct{} // a semaphore: see maxHedged
	keepAlives keepAliveSender
	watches    watches

	life    context.Context // canceled by Close
	end     context.CancelFunc
	bg      tasks.Group
	senders *tasks.Pool[func()]
}

// Dial connects to the cluster to which most endpoints belong. It uses only the endpoints, the TLS
// settings and the login from config. It writes the marker key under prefix, unless ctx is from
// [contract.WithReadOnly].
func Dial(ctx context.Context, config clientv3.Config, prefix string) (*Client, error) {
	hasCertificate := config.TLS != nil && (config.TLS.GetClientCertificate != nil || len(config.TLS.Certificates) > 0)
	byCertificate := hasCertificate && config.Username == ""
	c, err := dialCluster(ctx, config, prefix, byCertificate)
	// A certificate without rights may be only for TLS, while the program passes its own token.
	if _, hasHeaders := withoutLoginHeaders(ctx); byCertificate && hasHeaders && errors.Is(err, lock.ErrRefused) {
		if c, err := dialCluster(ctx, config, prefix, false); err == nil {
			return c, nil
		}
	}
	return c, err
}

func dialCluster(ctx context.Context, config clientv3.Config, prefix string, byCertificate bool) (*Client, error) {
	connector := newConnector(config, prefix)
	connector.logins.byCertificate = byCertificate
	connector.readOnly = contract.IsReadOnly(ctx)
	client, err := connector.newClient()
	if err != nil {
		connector.close()
		return nil, ClassifyError(err)
	}
	c := newClient(client, prefix)
	c.connector = connector
	c.Pin = &connector.pin
	connector.repin = c.Repin
	if err := connector.open(connector.logins.protect(ctx)); err != nil {
		_ = c.Close()
		return nil, ClassifyError(err)
	}
	return c, nil
}

// Wrap is like [Dial] for a user's client, which it never closes.
func Wrap(ctx context.Context, client *clientv3.Client, prefix string) (*Client, error) {
	c := newClient(client, prefix)
	c.guard = &guard{client: client, prefix: prefix}
	c.Pin = &c.guard.pin
	err := c.ping(ctx)
	if err == nil {
		err = c.chooseCluster(ctx)
	}
	if err != nil {
		c.end() // Close would wait for requests, which a user's interceptor can block
		return nil, err
	}
	return c, nil
}

func newClient(client *clientv3.Client, prefix string) *Client {
	c := &Client{client: client, prefix: prefix, hedging: make(chan struct{}, maxHedged)}
	if conn := client.ActiveConnection(); conn != nil {
		c.leaseClient = pb.NewLeaseClient(conn)
	}
	c.watches.backoff = backoff.Exponential{Min: 500 * time.Millisecond, Max: 8 * time.Second}
	c.life, c.end = context.WithCancel(context.Background())
	c.senders = newSenders(c.life)
	return c
}

// Close cancels all requests and streams, and waits for them. It revokes no lease.
func (c *Client) Close() error {
	c.end()
	c.bg.Close()
	if c.connector == nil {
		return nil
	}
	defer c.connector.close()
	return c.client.Close()
}

// Term returns the raft term of the last answer to Commit, Grant or KeepAlive.
func (c *Client) Term() uint64 { return c.term.Load() }

// Txn is a transaction.
type Txn struct {
	If         []clientv3.Cmp
	Then, Else []clientv3.Op
}

// Commit carries out a transaction in the pinned cluster, and records the raft term of the answer.
// It may send several copies of the transaction, and counts them in req.
func (c *Client) Commit(ctx context.Context, req *Request, t Txn) (*clientv3.TxnResponse, error) {
	res, err := c.hedge(ctx, req, func(ctx context.Context) (*clientv3.TxnResponse, error) {
		return c.commitOnce(clientv3.WithRequireLeader(ctx), t) // a member without a leader then fails at once
	})
	if err != nil {
		return nil, err
	}
	c.term.Store(res.Header.RaftTerm)
	return res, nil
}

// checkRead makes a linearizable read under the prefix.
func (c *Client) checkRead(ctx context.Context) error {
	_, err := c.Commit(ctx, new(Request), Txn{Then: []clientv3.Op{clientv3.OpGet(c.prefix, clientv3.WithCountOnly())}})
	return ClassifyError(err)
}

// Get is the etcd client's Get, but does not wait for a frozen member.
func (c *Client) Get(ctx context.Context, key string, opts ...clientv3.OpOption) (*clientv3.GetResponse, error) {
	return c.hedge(ctx, new(Request), func(ctx context.Context) (*clientv3.GetResponse, error) {
		if c.guard == nil {
			return c.client.Get(ctx, key, opts...)
		}
		res, err := c.commitOnce(ctx, Txn{Then: []clientv3.Op{clientv3.OpGet(key, opts...)}})
		if err != nil {
			return nil, err
		}
		read := res.Responses[0].GetResponseRange()
		read.Header = res.Header
		return (*clientv3.GetResponse)(read), nil
	})
}
