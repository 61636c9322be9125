package transport

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/interlock-go/lock/driver"
)

// newClient returns a client that sends all requests over c's connections. It makes none of its own,
// because gRPC connects only when a request passes the interceptors.
func (c *connector) newClient() (*clientv3.Client, error) {
	client, err := clientv3.New(clientv3.Config{
		Endpoints:   []string{"127.0.0.1:0"}, // New parses this as part of a URL, which fails for an IPv6 zone
		Logger:      zap.NewNop(),            // the errors contain what matters
		DialOptions: []grpc.DialOption{grpc.WithChainUnaryInterceptor(c.invoke), grpc.WithChainStreamInterceptor(c.newStream)},
	})
	if err != nil {
		return nil, err
	}
	client.SetEndpoints(c.config.Endpoints...)
	return client, nil
}

// maxLogins bounds the logins for one request. A member refuses a token until it has applied its login.
const maxLogins = 10

// invoke is a grpc.UnaryClientInterceptor.
func (c *connector) invoke(ctx context.Context, method string, req, reply any, _ *grpc.ClientConn, _ grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	ctx = c.logins.protect(ctx)
	for logins := 0; ; {
		s, err := c.pick(ctx, policyOf(opts))
		if err != nil {
			return err
		}
		var server peer.Peer
		token := c.logins.current()
		before := c.answers.Load()
		s.asked.CompareAndSwap(nil, new(time.Now()))
		err = s.Invoke(withToken(ctx, token), method, req, reply, append(slices.Clip(opts), grpc.WaitForReady(false), grpc.Peer(&server))...)
		s.asked.Store(nil)
		switch code := status.Code(err); {
		case err == nil:
			s.answered.Store(c.answers.Add(1))
			return nil
		case code == codes.Unavailable && server.Addr == nil: // it was not sent
			c.drop(s)
		case code == codes.DeadlineExceeded && s.answered.Load() <= before && c.answers.Load() > before: // only this server is silent
			s.avoid()
			c.drop(s)
			return err
		case needsLogin(rpctypes.Error(err)) && c.logins.user != "" && logins < maxLogins:
			logins++
			if err := c.refreshLogin(ctx, token); err != nil {
				return err
			}
		default:
			return err
		}
	}
}

// newStream is a grpc.StreamClientInterceptor.
func (c *connector) newStream(ctx context.Context, desc *grpc.StreamDesc, _ *grpc.ClientConn, method string, _ grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	if c.logins.user != "" && ctx.Value(streamKey{}) == nil {
		if err := c.refreshLogin(ctx, c.logins.current()); err != nil {
			return nil, err
		}
	}
	for {
		s, err := c.pick(ctx, policyOf(opts))
		if err != nil {
			return nil, err
		}
		stream, err := s.NewStream(withToken(ctx, c.logins.current()), desc, method, append(slices.Clip(opts), grpc.WaitForReady(false))...)
		if status.Code(err) != codes.Unavailable {
			return stream, err
		}
		c.drop(s)
	}
}

// refreshLogin replaces the token stale, at any member.
func (c *connector) refreshLogin(ctx context.Context, stale string) error {
	return c.logins.refresh(ctx, stale, func() (string, error) {
		ctx, cancel := context.WithTimeout(c.life, loginTimeout)
		defer cancel()
		var asked sync.Map // a copy on the same connection would only double a busy server's work
		return loginWithRetry(ctx, func() (string, error) {
			for range c.routes {
				s, err := c.pick(ctx, waitForReady)
				if err != nil {
					return "", err
				}
				if _, again := asked.LoadOrStore(s, nil); !again {
					return c.logins.authenticate(ctx, s)
				}
			}
			return "", context.DeadlineExceeded // counts only if the others have failed too
		})
	})
}

// waitPolicy says what a request does while the servers are merely unreachable.
type waitPolicy uint8

const (
	failFast waitPolicy = iota
	waitForReady
)

func policyOf(opts []grpc.CallOption) waitPolicy {
	for _, o := range opts {
		if f, ok := o.(grpc.FailFastCallOption); ok && !f.FailFast {
			return waitForReady
		}
	}
	return failFast
}

// pick returns the connections in turn. It fails once no endpoint could be connected, as policy says.
func (c *connector) pick(ctx context.Context, policy waitPolicy) (*serverConn, error) {
	for {
		c.mu.Lock()
		if s := c.nextLocked(); s != nil {
			c.mu.Unlock()
			return s, nil
		}
		changed := c.changed
		err := c.failureLocked(policy)
		c.mu.Unlock()
		if err != nil {
			return nil, err
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, status.FromContextError(ctx.Err()).Err()
		}
	}
}

// nextLocked returns the next connection, or nil. It skips a server that is late, unless all are.
func (c *connector) nextLocked() *serverConn {
	for _, takesLate := range []bool{false, true} {
		for range c.routes {
			c.turn = (c.turn + 1) % len(c.routes)
			if s := c.routes[c.turn].conn; s != nil && (takesLate || !s.isLate()) {
				return s
			}
		}
	}
	return nil
}

// failureLocked returns the error of pick while there is no connection, or nil to wait.
// Callers get only the text of what an unverified server has answered, so that none acts on it.
func (c *connector) failureLocked(policy waitPolicy) error {
	if c.verdict != nil || slices.ContainsFunc(c.routes, func(r *route) bool { return r.err == nil }) {
		return c.verdict
	}
	for _, r := range c.routes {
		if IsPermanent(r.err) {
			return fmt.Errorf("%w: %s: %v", driver.ErrUnavailable, r.endpoint, r.err)
		} else if isRejection(r.err) {
			return fmt.Errorf("%s: %w", r.endpoint, c.pin.Explain(r.err))
		}
	}
	if policy == waitForReady {
		return nil
	}
	return status.Error(codes.Unavailable, status.Convert(c.routes[0].err).Message())
}
