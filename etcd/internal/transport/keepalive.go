package transport

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/backoff"
)

// keepAliveSender sends keep-alives over one stream for as long as that answers: if etcd has users,
// each stream needs a login, which costs the servers 75 ms of work. The client's own
// keep-alives do not report when they were sent, and trust counts from then.
type keepAliveSender struct {
	mu  sync.Mutex
	cur *keepAliveStream
}

// keepAliveStream is one stream. The server answers in the order of the requests.
type keepAliveStream struct {
	end    context.CancelFunc
	began  driver.Instant
	login  bool          // it does not reuse the last token
	opened chan struct{} // closed when there is a stream, or an error
	over   atomic.Bool   // not under mu, which a user's interceptor can block in Send
	denied atomic.Bool   // the member refused its token; set before over

	mu      sync.Mutex
	stream  pb.Lease_LeaseKeepAliveClient
	pending []*KeepAlive // sent but not yet answered
	err     error        // why it ended
}

// KeepAlive is one keep-alive. A deposed leader may have answered it.
type KeepAlive struct {
	Sent driver.Instant
	Term uint64 // of raft, when it was answered

	id   int64
	done chan struct{} // closed once Term, ttl and err are set
	ttl  int64
	err  error
}

// maxDenials is how often a keep-alive is repeated after its token was refused: with a login,
// and then with the new token at the next member. A member that has not applied the login
// yet refuses a new token, because that names the raft index before the login.
const maxDenials = 2

// maxApplyPause bounds the pause before the last of those attempts, in which the members can
// apply the login.
const maxApplyPause = 500 * time.Millisecond

// OpenKeepAliveStream saves the first keep-alive the time for that. A failure shows only then.
func (c *Client) OpenKeepAliveStream(ctx context.Context) {
	if c.leaseClient == nil {
		return
	}
	s, _ := c.stream(nil)
	select {
	case <-s.opened:
	case <-ctx.Done():
	case <-time.After(RequestTimeout):
	}
}

// KeepAlive renews a lease at the servers. It fails unless they answer with at least ttl.
func (c *Client) KeepAlive(ctx context.Context, id clientv3.LeaseID, ttl time.Duration) (*KeepAlive, error) {
	var last atomic.Pointer[keepAliveStream]
	// Wait longer than usual before the second copy: it opens a new stream, which is
	// costly.
	ka, err := c.hedge(ctx, &Request{minDelay: min(ttl/8, time.Second)}, func(ctx context.Context) (*KeepAlive, error) {
		if c.leaseClient == nil {
			return c.keepAliveOnce(ctx, id)
		}
		for denials, newStreams := 0, 0; ; {
			s, fresh := c.stream(last.Load())
			last.Store(s)
			ka, err := s.roundTrip(ctx, int64(id))
			if needsLogin(err) && denials < maxDenials {
				denials++
				if denials == maxDenials && !backoff.Sleep(ctx, min(ttl/20, maxApplyPause)) {
					return nil, err
				}
				continue
			}
			// The stream may lead to another cluster. So may the next one, because other requests have
			// advanced the round robin meanwhile: only a new stream for each server reaches them all.
			unknownLease := err == nil && ka.ttl <= 0
			if servers := c.guard.servers(); unknownLease && servers > 1 && newStreams < servers {
				newStreams++
				continue
			}
			if err == nil || fresh || ctx.Err() != nil {
				return ka, err
			}
			// The stream is an old one, which may have broken: try a new one.
		}
	})
	switch {
	case err != nil:
		return nil, err
	case ka.ttl <= 0:
		return nil, rpctypes.ErrLeaseNotFound
	case time.Duration(ka.ttl)*time.Second < ttl: // etcd's grpc-proxy may answer with what is left, and renew nothing
		return nil, errNotRenewed
	}
	if c.guard == nil { // a waiter's lease may have no key yet
		c.Pin.AddLease(int64(id), ttl)
	}
	c.term.Store(ka.Term)
	return ka, nil
}

// keepAliveOnce is for an in-process client, on which a stream costs nothing.
func (c *Client) keepAliveOnce(ctx context.Context, id clientv3.LeaseID) (*KeepAlive, error) {
	sent := driver.Now()
	res, err := c.client.KeepAliveOnce(ctx, id)
	if err != nil {
		return nil, err
	}
	return &KeepAlive{Sent: sent, Term: res.RaftTerm, ttl: res.TTL}, nil
}

var errNotRenewed = errors.New("a proxy answered the keep-alive without renewing the lease")

// stream returns the current stream. It opens a new one if the current one has ended, or is
// silent, the one that did not answer.
func (c *Client) stream(silent *keepAliveStream) (s *keepAliveStream, fresh bool) {
	c.keepAlives.mu.Lock()
	defer c.keepAlives.mu.Unlock()
	login := false
	if cur := c.keepAlives.cur; cur != nil {
		if (cur != silent || cur.isOpening()) && !cur.over.Load() {
			return cur, false
		}
		time.AfterFunc(RequestTimeout, cur.end) // it may still answer
		// Other requests may not find out: in a rolling restart, other members still know the token.
		login = cur.denied.Load() && !cur.login
	}
	ctx, cancel := context.WithCancel(c.life)
	if !login {
		ctx = forStream(ctx)
	}
	s = &keepAliveStream{end: cancel, began: driver.Now(), login: login, opened: make(chan struct{})}
	c.keepAlives.cur = s
	c.bg.Go(func() { s.run(ctx, c.leaseClient) })
	return s, true
}

func (s *keepAliveStream) isOpening() bool {
	select {
	case <-s.opened:
		return false
	default:
		return driver.Now().Sub(s.began) < slowLogin
	}
}

// run opens the stream, and matches answers with requests until the stream ends.
func (s *keepAliveStream) run(ctx context.Context, leases pb.LeaseClient) {
	defer s.end()
	stream, err := leases.LeaseKeepAlive(clientv3.WithRequireLeader(ctx))
	s.over.Store(err != nil)
	s.mu.Lock()
	s.stream = stream
	s.err = err
	s.mu.Unlock()
	close(s.opened)
	for err == nil {
		var res *pb.LeaseKeepAliveResponse
		res, err = stream.Recv()
		if err == nil {
			err = s.answered(res)
		}
	}
	err = clientv3.ContextError(ctx, err)
	s.denied.Store(needsLogin(err))
	s.over.Store(true)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.err = err
	for _, ka := range s.pending {
		ka.err = s.err
		close(ka.done)
	}
	s.pending = nil
}

var errUnexpectedKeepAlive = errors.New("unexpected keep-alive response")

func (s *keepAliveStream) answered(res *pb.LeaseKeepAliveResponse) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.pending) == 0 || s.pending[0].id != res.ID {
		return errUnexpectedKeepAlive
	}
	ka := s.pending[0]
	s.pending = s.pending[1:]
	ka.Term = res.Header.RaftTerm
	ka.ttl = res.TTL
	close(ka.done)
	return nil
}

// roundTrip sends a keep-alive and waits for its answer.
func (s *keepAliveStream) roundTrip(ctx context.Context, id int64) (*KeepAlive, error) {
	select {
	case <-s.opened:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	s.mu.Lock()
	if s.err != nil {
		defer s.mu.Unlock()
		return nil, s.err
	}
	ka := &KeepAlive{id: id, Sent: driver.Now(), done: make(chan struct{})}
	s.pending = append(s.pending, ka)
	_ = s.stream.Send(&pb.LeaseKeepAliveRequest{ID: id}) // if it fails the stream ends, and run says why
	s.mu.Unlock()
	select {
	case <-ka.done:
		return ka, ka.err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}
