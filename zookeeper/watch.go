package zookeeper

import (
	"context"
	"errors"

	"github.com/go-zookeeper/zk"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/zookeeper/internal/zkclient"
)

var _ driver.Watcher = (*store)(nil)

// Watch implements [driver.Watcher].
func (st *store) Watch(ctx context.Context, name string, changed func()) error {
	return st.withSession(ctx, func(s *session) error {
		for ctx.Err() == nil {
			if err := s.awaitChange(ctx, name, changed); err != nil {
				return zkclient.Classify(err, st.queue(name))
			}
		}
		return ctx.Err()
	})
}

// awaitChange sets watches on a lock, calls ready, and returns when one of them has fired or
// ctx has ended. It removes the others.
func (s *session) awaitChange(ctx context.Context, name string, ready func()) error {
	watchers, err := s.watchLock(ctx, name)
	ctx, fire := context.WithCancel(ctx)
	defer fire()
	for _, n := range watchers {
		defer n.Drop()
		go func() {
			select {
			case <-n.Fired():
				fire()
			case <-ctx.Done():
			}
		}()
	}
	if errors.Is(err, zk.ErrNoNode) || errors.Is(err, zk.ErrNodeExists) { // it has changed already
		return nil
	} else if err != nil {
		return err
	}
	ready()
	<-ctx.Done()
	return nil
}

// watchLock watches the children of a lock's queue, or for its creation. It also watches the
// nodes whose turn it is, since taking a turn and Break only write a node. The caller drops the
// watchers, also after an error.
func (s *session) watchLock(ctx context.Context, name string) ([]*zkclient.Watcher, error) {
	parent := s.st.queue(name)
	_, n, err := s.WatchChildren(ctx, parent)
	if errors.Is(err, zk.ErrNoNode) {
		n, err = s.WatchCreation(ctx, parent)
		if err != nil {
			return nil, err
		}
		return []*zkclient.Watcher{n}, nil
	} else if err != nil {
		return nil, err
	}
	watchers := []*zkclient.Watcher{n}
	entries, err := s.queues(ctx, name)
	if err != nil {
		return watchers, err
	}
	for _, e := range entries {
		if !e.fits {
			break
		}
		if _, n, err = s.Watch(ctx, e.path); err != nil {
			return watchers, err
		}
		watchers = append(watchers, n)
	}
	return watchers, nil
}
