package zookeeper

import (
	"context"
	"errors"

	"github.com/go-zookeeper/zk"

	"github.com/interlock-go/lock/driver"
)

var _ driver.Watcher = (*store)(nil)

// Watch implements [driver.Watcher].
func (st *store) Watch(ctx context.Context, name string, changed func()) error {
	return st.withSession(ctx, func(s *session) error {
		for ctx.Err() == nil {
			if err := s.awaitChange(ctx, name, changed); err != nil {
				return classifyError(err, st.queue(name))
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
		defer n.drop()
		go func() {
			select {
			case <-n.fired:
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
func (s *session) watchLock(ctx context.Context, name string) ([]*watcher, error) {
	parent := s.st.queue(name)
	_, n, err := s.watchChildren(ctx, parent)
	if errors.Is(err, zk.ErrNoNode) {
		return s.watchCreation(ctx, parent)
	} else if err != nil {
		return nil, err
	}
	watchers := []*watcher{n}
	entries, err := s.queue(ctx, name)
	if err != nil {
		return watchers, err
	}
	for _, e := range entries {
		if !e.fits {
			break
		}
		if _, n, err = s.watch(ctx, e.path); err != nil {
			return watchers, err
		}
		watchers = append(watchers, n)
	}
	return watchers, nil
}

// watchCreation watches a node that was missing. The error is ErrNodeExists if it exists by now.
func (s *session) watchCreation(ctx context.Context, path string) ([]*watcher, error) {
	n := &watcher{path: path, fired: make(chan struct{})}
	p, err := getStat(path).begin(ctx, s, n)
	if err != nil {
		return nil, err
	}
	n.l = p.l
	switch _, err = p.await(ctx, s); {
	case err == nil:
		err = zk.ErrNodeExists
	case errors.Is(err, zk.ErrNoNode):
		err = nil
	}
	return []*watcher{n}, err
}
