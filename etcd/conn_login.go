package etcd

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"
)

// logins lets the requests of a client share logins. After a restart a server may not know
// the client's token. The client then logs in once for each request that is under way, and
// sends the old token each time. etcd 3.4 refuses such a login, but only after the costly
// check of the password, so it did nothing else while there were requests. Therefore
// requests share one login, and if that is refused for its token, it is repeated on a new
// connection, which has no token.
type logins struct {
	config clientv3.Config // without the user

	mu    sync.Mutex
	now   *loginCall // under way, or refused within refusalPause
	token string     // of the last successful login
}

type streamKey struct{}

// forStream marks the context of a stream, which then reuses the last token. The client would
// log in for each stream. Streams are replaced when the servers are slow, and those logins
// would keep them slow. A token that is refused is replaced by the next unary request, or by
// the next stream of keep-alives.
func forStream(ctx context.Context) context.Context { return context.WithValue(ctx, streamKey{}, true) }

// needsLogin reports whether the servers refused a request's token.
func needsLogin(err error) bool {
	return errors.Is(err, rpctypes.ErrInvalidAuthToken) || errors.Is(err, rpctypes.ErrAuthOldRevision) || errors.Is(err, rpctypes.ErrUserEmpty)
}

type loginCall struct {
	done  chan struct{} // closed when token and err are set
	token string
	err   error
}

// intercept is a grpc.UnaryClientInterceptor.
func (l *logins) intercept(ctx context.Context, method string, req, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	res, ok := reply.(*pb.AuthenticateResponse)
	if !ok {
		return invoke(ctx, method, req, reply, conn, opts...)
	}
	// Drop the caller's variable for the peer's address: it may read that while the login
	// still runs.
	opts = slices.DeleteFunc(slices.Clone(opts), func(o grpc.CallOption) bool { _, is := o.(grpc.PeerCallOption); return is })
	l.mu.Lock()
	cur := l.now
	if cur == nil && l.token != "" && ctx.Value(streamKey{}) != nil {
		defer l.mu.Unlock()
		res.Token = l.token
		return nil
	}
	if cur == nil {
		cur = &loginCall{done: make(chan struct{})}
		l.now = cur
		first := l.token == ""
		go func() {
			// Other requests wait for this login too, so it outlives the first one's ctx.
			ctx, cancel := loginContext(context.WithoutCancel(ctx), conn, first)
			defer cancel()
			login := func() (string, error) {
				var res pb.AuthenticateResponse
				err := invoke(ctx, method, req, &res, conn, opts...)
				if err != nil && ctx.Err() != nil {
					err = context.DeadlineExceeded
				}
				return res.Token, err
			}
			if first && len(l.config.Endpoints) == 1 { // a copy would only double that server's work
				cur.token, cur.err = login()
			} else {
				cur.token, cur.err = loginWithRetry(ctx, login)
			}
			if errors.Is(rpctypes.Error(cur.err), rpctypes.ErrInvalidAuthToken) {
				cur.token, cur.err = l.loginOnNewConn(ctx, req.(*pb.AuthenticateRequest))
			}
			l.finish(cur)
		}()
	}
	l.mu.Unlock()
	select {
	case <-cur.done:
		res.Token = cur.token
		return cur.err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// refusalPause is how long a wrong password is not tried again. After a password has changed,
// every request of every Locker would otherwise cost the servers a check.
const refusalPause = 5 * time.Second

// finish passes on the result of a login.
func (l *logins) finish(call *loginCall) {
	defer close(call.done)
	l.mu.Lock()
	defer l.mu.Unlock()
	if !errors.Is(rpctypes.Error(call.err), rpctypes.ErrAuthFailed) {
		l.now, l.token = nil, cmp.Or(call.token, l.token)
		return
	}
	time.AfterFunc(refusalPause, func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.now = nil
	})
}

// loginTimeout allows for many clients that log in at once. A server finishes checking a
// password even if the client has given up.
const loginTimeout = 30 * time.Second

// loginContext bounds a login. The first one, for which Open waits, also ends if there is no
// connection soon after the first dial's timeout.
func loginContext(ctx context.Context, conn *grpc.ClientConn, first bool) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithTimeout(ctx, loginTimeout)
	check := time.AfterFunc(dialTimeout+2*time.Second, func() {
		if first && conn.GetState() != connectivity.Ready {
			cancel()
		}
	})
	return ctx, func() { check.Stop(); cancel() }
}

// loginWithRetry logs in, and sends copies at growing intervals while no answer comes: the
// server may be frozen, and the client then asks the next one.
func loginWithRetry(ctx context.Context, login func() (string, error)) (string, error) {
	answers := make(chan loginCall)
	start := func() {
		token, err := login()
		select {
		case answers <- loginCall{token: token, err: err}:
		case <-ctx.Done():
		}
	}
	go start()
	late := time.NewTimer(loginTime)
	defer late.Stop()
	for open, pause := 1, loginTime; ; {
		select {
		case a := <-answers:
			if open--; a.err == nil || open == 0 || ctx.Err() != nil {
				return a.token, a.err
			}
		case <-late.C:
			open, pause = open+1, 3*pause
			late.Reset(pause)
			go start()
		case <-ctx.Done():
			return "", context.DeadlineExceeded
		}
	}
}

// loginOnNewConn logs in on a new connection.
func (l *logins) loginOnNewConn(ctx context.Context, req *pb.AuthenticateRequest) (token string, err error) {
	client, err := clientv3.New(l.config)
	if err != nil {
		return "", err
	}
	defer client.Close() //nolint:errcheck // the answer is there
	res, err := client.Authenticate(ctx, req.Name, req.Password)
	if err != nil {
		return "", err
	}
	return res.Token, nil
}
