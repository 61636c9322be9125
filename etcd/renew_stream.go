package etcd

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
	pending []*keepAlive // sent but not yet answered
	err     error        // why it ended
}

// keepAlive is one keep-alive. The fields after done are set before done is closed.
type keepAlive struct {
	id   int64
	sent driver.Instant
	done chan struct{}
	term uint64 // of raft, when it was answered
	ttl  int64
	err  error
}

// loginTime is how long a stream may take to open: a busy server is slow to log clients in.
const loginTime = 2 * time.Second

// maxDenials is how often a keep-alive is repeated after its token was refused: with a login,
// and then with the new token at the next member. A member that has not applied the login
// yet refuses a new token, because that names the raft index before the login.
const maxDenials = 2

// maxApplyPause bounds the pause before the last of those attempts, in which the members can
// apply the login.
const maxApplyPause = 500 * time.Millisecond

// sendKeepAlive renews a lease at the servers.
func (st *store) sendKeepAlive(ctx context.Context, l *lease) (*keepAlive, error) {
	var last atomic.Pointer[keepAliveStream]
	// Wait longer than usual before the second copy: it opens a new stream, which is
	// costly.
	b, err := hedge(ctx, st, &hedgeState{minDelay: min(l.ttl/8, time.Second)}, func(ctx context.Context) (*keepAlive, error) {
		if st.leaseClient == nil {
			return st.keepAliveOnce(ctx, l.id)
		}
		for denials, asked := 0, 1; ; {
			s, fresh := st.stream(last.Load())
			last.Store(s)
			b, err := s.roundTrip(ctx, int64(l.id))
			if needsLogin(err) && denials < maxDenials {
				if denials++; denials == maxDenials && !backoff.Sleep(ctx, min(l.ttl/20, maxApplyPause)) {
					return nil, err
				}
				continue
			}
			if err == nil && b.ttl <= 0 && asked < st.guard.servers() { // the stream may lead to another cluster
				asked++
				continue
			}
			if err == nil || fresh || ctx.Err() != nil {
				return b, err
			}
			// The stream is an old one, which may have broken: try a new one.
		}
	})
	switch {
	case err != nil:
		return nil, err
	case b.ttl <= 0:
		return nil, rpctypes.ErrLeaseNotFound
	case time.Duration(b.ttl)*time.Second < l.ttl: // etcd's grpc-proxy may answer with what is left, and renew nothing
		return nil, errNotRenewed
	}
	return b, nil
}

// keepAliveOnce is for an in-process client, on which a stream costs nothing.
func (st *store) keepAliveOnce(ctx context.Context, id clientv3.LeaseID) (*keepAlive, error) {
	sent := driver.Now()
	res, err := st.client.KeepAliveOnce(ctx, id)
	if err != nil {
		return nil, err
	}
	return &keepAlive{sent: sent, term: res.RaftTerm, ttl: res.TTL}, nil
}

var errNotRenewed = errors.New("a proxy answered the keep-alive without renewing the lease")

// stream returns the current stream. It opens a new one if the current one has ended, or is
// silent, the one that did not answer.
func (st *store) stream(silent *keepAliveStream) (s *keepAliveStream, fresh bool) {
	st.keepAlives.mu.Lock()
	defer st.keepAlives.mu.Unlock()
	login := false
	if cur := st.keepAlives.cur; cur != nil {
		if (cur != silent || cur.isOpening()) && !cur.over.Load() {
			return cur, false
		}
		time.AfterFunc(requestTimeout, cur.end) // it may still answer
		// Other requests may not find out: in a rolling restart, other members still know the token.
		login = cur.denied.Load() && !cur.login
	}
	ctx, cancel := context.WithCancel(st.life)
	if !login {
		ctx = forStream(ctx)
	}
	s = &keepAliveStream{end: cancel, began: driver.Now(), login: login, opened: make(chan struct{})}
	st.keepAlives.cur = s
	st.bg.Go(func() { s.run(ctx, st.leaseClient) })
	return s, true
}

func (s *keepAliveStream) isOpening() bool {
	select {
	case <-s.opened:
		return false
	default:
		return driver.Now().Sub(s.began) < loginTime
	}
}

// run opens the stream, and matches answers with requests until the stream ends.
func (s *keepAliveStream) run(ctx context.Context, leases pb.LeaseClient) {
	defer s.end()
	stream, err := leases.LeaseKeepAlive(clientv3.WithRequireLeader(ctx))
	s.over.Store(err != nil)
	s.mu.Lock()
	s.stream, s.err = stream, err
	s.mu.Unlock()
	close(s.opened)
	for err == nil {
		var res *pb.LeaseKeepAliveResponse
		if res, err = stream.Recv(); err == nil {
			err = s.answered(res)
		}
	}
	err = clientv3.ContextError(ctx, err)
	s.denied.Store(needsLogin(err))
	s.over.Store(true)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.err = err
	for _, b := range s.pending {
		b.err = s.err
		close(b.done)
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
	b := s.pending[0]
	s.pending = s.pending[1:]
	b.term, b.ttl = res.Header.RaftTerm, res.TTL
	close(b.done)
	return nil
}

// roundTrip sends a keep-alive and waits for its answer.
func (s *keepAliveStream) roundTrip(ctx context.Context, id int64) (*keepAlive, error) {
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
	b := &keepAlive{id: id, sent: driver.Now(), done: make(chan struct{})}
	s.pending = append(s.pending, b)
	_ = s.stream.Send(&pb.LeaseKeepAliveRequest{ID: id}) // if it fails the stream ends, and run says why
	s.mu.Unlock()
	select {
	case <-b.done:
		return b, b.err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}
