package zkclient

import (
	"context"
	"errors"
	"fmt"

	"github.com/go-zookeeper/zk"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/zookeeper/internal/wire"
)

// request is one call of go-zookeeper.
type request[T any] func(*zk.Conn) (T, error)

// Pending is a request that was sent. Further requests can share its round trip.
type Pending[T any] struct {
	*call
	sc    *serverConn
	value T // may be read once the call is done
}

// begin sends a request without waiting for the answer. If w is not nil, the request sets
// a watch that notifies w.
func (r request[T]) begin(ctx context.Context, s *Session, w *Watcher) (*Pending[T], error) {
	if err := ctx.Err(); err != nil {
		return nil, fmt.Errorf("%w: %w", driver.ErrUnavailable, err)
	}
	sc, err := s.awaitConn(ctx, failFast)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", driver.ErrUnavailable, err)
	}
	return r.send(sc, w), nil
}

// send is begin on a particular connection.
func (r request[T]) send(sc *serverConn, w *Watcher) *Pending[T] {
	p := &Pending[T]{sc: sc}
	p.call = sc.send(w, func(c *zk.Conn) (err error) {
		p.value, err = r(c)
		return err
	})
	return p
}

// Await waits for the answer, and records it for [Session.ConfirmedAt]. Only a successful write
// counts as accepted by a quorum. If the error is not [Answered], the request may still be carried out.
func (p *Pending[T]) Await(ctx context.Context) (none T, _ error) {
	err := p.wait(ctx)
	if !Answered(err) {
		return none, fmt.Errorf("%w: %w", driver.ErrUnavailable, err)
	}
	isWrite := p.op == wire.OpMulti || p.op == wire.OpDelete || p.op == wire.OpCreate2
	quorum := err == nil && isWrite
	p.sc.session.recordReply(p.at, p.sc, quorum)
	return p.value, err
}

// Czxid returns the transaction that created the node, after Await of a create has succeeded.
func (p *Pending[T]) Czxid() int64 { return p.created }

func (r request[T]) do(ctx context.Context, s *Session) (none T, _ error) {
	p, err := r.begin(ctx, s, nil)
	if err != nil {
		return none, err
	}
	return p.Await(ctx)
}

// readAll reads many nodes in one round trip. A missing node has a zero value. With an error
// that the server has sent, it returns the values of the paths before the one that failed.
func (s *Session) readAll[T any](ctx context.Context, paths []string, read func(string) request[T]) (all []T, err error) {
	sent := make([]*Pending[T], len(paths))
	for i, path := range paths {
		sent[i], err = read(path).begin(ctx, s, nil)
		if err != nil {
			return nil, err
		}
	}
	all = make([]T, len(paths))
	for i, p := range sent {
		all[i], err = p.Await(ctx)
		if err != nil && !errors.Is(err, zk.ErrNoNode) {
			return all[:i], err
		}
	}
	return all, nil
}

// OnOneConn calls do, which makes several reads, and fails if the connection changed
// meanwhile: another server may lag, and not know an existing node.
func (s *Session) OnOneConn(ctx context.Context, do func() error) error {
	sc, err := s.awaitConn(ctx, failFast)
	if err != nil {
		return fmt.Errorf("%w: %w", driver.ErrUnavailable, err)
	}
	if err := do(); err != nil {
		return err
	}
	if current, _ := s.currentConn(); current != sc {
		return fmt.Errorf("%w: %w", driver.ErrUnavailable, ErrBroken)
	}
	return nil
}
