package transport

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/metadata"
)

// logins lets requests and connections share logins. After a restart a server may not know the
// token, and if each request then logged in, it would do nothing but check passwords.
type logins struct {
	user, password string
	byCertificate  bool // without a user, the client's certificate is the login

	anyServer chan struct{} // a semaphore: see tryTokens
	perServer sync.Map      // a semaphore for each address

	mu         sync.Mutex
	now        *loginCall // under way, or refused within refusalPause
	token      string     // of the last login at the pinned cluster
	unverified string     // of the last login on a new connection
}

type streamKey struct{}

// forStream marks the context of a stream, which then reuses the last token. Streams are replaced
// when the servers are slow, and a login for each would keep them slow. A token that is refused is
// replaced by the next unary request, or by the next stream of keep-alives.
func forStream(ctx context.Context) context.Context { return context.WithValue(ctx, streamKey{}, true) }

// needsLogin reports whether the servers refused a request's token.
func needsLogin(err error) bool {
	return errors.Is(err, rpctypes.ErrInvalidAuthToken) || errors.Is(err, rpctypes.ErrAuthOldRevision) || errors.Is(err, rpctypes.ErrUserEmpty)
}

func withToken(ctx context.Context, token string) context.Context {
	if token == "" {
		return ctx
	}
	return metadata.AppendToOutgoingContext(ctx, rpctypes.TokenFieldNameGRPC, token)
}

// loginHeaders decide which user the servers see. They take the first token, or else the first
// authorization, or else the certificate, which they ignore in a request from grpc-gateway.
var loginHeaders = []string{rpctypes.TokenFieldNameGRPC, rpctypes.TokenFieldNameSwagger, "grpcgateway-accept"}

// withoutLoginHeaders removes the loginHeaders, which a gRPC server may have forwarded from its own
// request. Other headers, such as a trace's, stay.
func withoutLoginHeaders(ctx context.Context) (_ context.Context, found bool) {
	headers, _ := metadata.FromOutgoingContext(ctx) // a copy
	before := len(headers)
	for _, name := range loginHeaders {
		delete(headers, name)
	}
	if len(headers) == before {
		return ctx, false
	}
	return metadata.NewOutgoingContext(ctx, headers), true
}

// protect keeps a caller's ctx from replacing our login. Without one, ctx may carry the program's own.
func (l *logins) protect(ctx context.Context) context.Context {
	if l.user != "" || l.byCertificate {
		ctx, _ = withoutLoginHeaders(ctx)
	}
	return ctx
}

func (l *logins) current() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.token
}

// pending reports whether requests wait for a login, or share its refusal.
func (l *logins) pending() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.now != nil
}

// use makes the token of s the current one, if its server needed another.
func (l *logins) use(s *serverConn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if s.token != s.offered {
		l.token = s.token
	}
}

// authenticate logs in. It sends no token, since etcd 3.4 refuses a login with an invalid one.
func (l *logins) authenticate(ctx context.Context, s *serverConn) (string, error) {
	// A PutRequest is encoded like an AuthenticateRequest, whose strings must be UTF-8.
	// etcd 3.4 allows any bytes in a password.
	req := &pb.PutRequest{Key: []byte(l.user), Value: []byte(l.password)}
	res := new(pb.AuthenticateResponse)
	err := s.Invoke(ctx, pb.Auth_Authenticate_FullMethodName, req, res)
	if err = clientv3.ContextError(ctx, err); errors.Is(err, rpctypes.ErrAuthNotEnabled) {
		return "", nil
	}
	return res.GetToken(), err
}

// tryTokens calls read, a quick request on the new connection s, until the server accepts its
// token. A login is the last resort.
func (l *logins) tryTokens(ctx context.Context, s *serverConn, read func(context.Context) error) (err error) {
	settles := func(token string, timeout time.Duration) bool {
		reading, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		if err = read(withToken(reading, token)); !isTimeout(err) || token == "" {
			return !needsLogin(err)
		}
		// A server waits for the raft index in a token, which another cluster may never reach.
		// One that is slow without a token too is busy, and a login would make that worse.
		checking, cancel := context.WithTimeout(ctx, slowLogin/4)
		defer cancel()
		_, busy := s.clusterID(checking)
		return isTimeout(busy)
	}
	if l.user == "" {
		settles("", RequestTimeout)
		return err
	}
	current := l.current()
	s.token = current
	s.offered = current
	if current != "" && settles(current, slowLogin) {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, loginTimeout)
	defer cancel()
	own, _ := l.perServer.LoadOrStore(s.addr, make(chan struct{}, 1))
	defer enter(ctx, own.(chan struct{}), loginTimeout)()
	leave := enter(ctx, l.anyServer, slowLogin) // another member's token will do, but that member may be frozen
	l.mu.Lock()
	s.token = l.unverified
	if l.token != current {
		s.token = l.token
	}
	l.mu.Unlock()
	if s.token != "" && s.token != current {
		leave()
		if settles(s.token, slowLogin) {
			return err
		}
	}
	s.token, err = l.authenticate(ctx, s)
	l.mu.Lock()
	l.unverified = cmp.Or(s.token, l.unverified)
	l.mu.Unlock()
	leave()
	if err == nil {
		settles(s.token, RequestTimeout)
	}
	return err
}

// enter takes a semaphore, or goes on without it after timeout or the end of ctx.
func enter(ctx context.Context, semaphore chan struct{}, timeout time.Duration) (leave func()) {
	select {
	case semaphore <- struct{}{}:
		return sync.OnceFunc(func() { <-semaphore })
	case <-time.After(timeout):
	case <-ctx.Done():
	}
	return func() {}
}

type loginCall struct {
	done  chan struct{} // closed when token and err are set
	token string
	err   error
}

// refresh replaces the token stale, unless that has been done. Callers share one call of login,
// which outlives their ctx.
func (l *logins) refresh(ctx context.Context, stale string, login func() (string, error)) error {
	l.mu.Lock()
	if l.token != stale {
		l.mu.Unlock()
		return nil
	}
	cur := l.now
	if cur == nil {
		cur = &loginCall{done: make(chan struct{})}
		l.now = cur
		go func() {
			defer enter(context.WithoutCancel(ctx), l.anyServer, time.Millisecond)() // new connections wait for this login too
			cur.token, cur.err = login()
			l.finish(cur)
		}()
	}
	l.mu.Unlock()
	select {
	case <-cur.done:
		if l.current() != stale { // perhaps by a new connection
			return nil
		}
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
	if call.err == nil { // also without a token: etcd 3.4 refuses the old one once authentication is off
		l.token = call.token
	}
	if !errors.Is(rpctypes.Error(call.err), rpctypes.ErrAuthFailed) {
		l.now = nil
		return
	}
	time.AfterFunc(refusalPause, func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.now = nil
	})
}

// slowLogin is after what time a login, or a stream that needs one, counts as late. A busy server is
// slow to log clients in.
const slowLogin = 2 * time.Second

// loginTimeout allows for many clients that log in at once. A server finishes checking a
// password even if the client has given up.
const loginTimeout = 30 * time.Second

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
	late := time.NewTimer(slowLogin)
	defer late.Stop()
	for open, pause := 1, slowLogin; ; {
		select {
		case a := <-answers:
			open--
			if a.err == nil || IsRefused(a.err) || open == 0 || ctx.Err() != nil {
				return a.token, a.err
			}
		case <-late.C:
			open++
			pause = 3 * pause
			late.Reset(pause)
			go start()
		case <-ctx.Done():
			return "", context.DeadlineExceeded
		}
	}
}
