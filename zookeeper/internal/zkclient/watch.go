package zkclient

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/go-zookeeper/zk"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/zookeeper/internal/wire"
)

// Watcher reports that a watched node was changed or deleted, or that the watch may have ended.
// The caller drops it when it no longer needs it.
type Watcher struct {
	sc      *serverConn
	path    string
	fired   chan struct{}
	once    sync.Once
	deleted atomic.Bool
	read    atomic.Pointer[Pending[Node]] // see GetAllCached
}

// Path returns the path of the watched node.
func (w *Watcher) Path() string { return w.path }

// Fired returns a channel that is closed when the Watcher has something to report.
func (w *Watcher) Fired() <-chan struct{} { return w.fired }

// Deleted reports whether the server has announced the node's deletion.
func (w *Watcher) Deleted() bool { return w.deleted.Load() }

func (w *Watcher) fire() { w.once.Do(func() { close(w.fired) }) }

// Drop cancels a watcher. With the last watcher of a path, the watch is removed
// at the server.
func (w *Watcher) Drop() {
	sc := w.sc
	sc.mu.Lock()
	defer sc.mu.Unlock()
	left := sc.watches[w.path]
	for i, other := range left {
		if other != w {
			continue
		}
		left = append(left[:i:i], left[i+1:]...)
		if len(left) > 0 {
			sc.watches[w.path] = left
			return
		}
		delete(sc.watches, w.path)
		const ofAnyKind = 3
		sc.enqueueLocked(&call{at: driver.Now(), done: make(chan struct{})}, wire.OpRemoveWatches, wire.Packet{}.Text(w.path).Int(ofAnyKind))
		return
	}
}

// watch is do with a watcher for the next change at path.
func (r request[T]) watch(ctx context.Context, s *Session, path string) (none T, _ *Watcher, _ error) {
	w := &Watcher{path: path, fired: make(chan struct{})}
	p, err := r.begin(ctx, s, w)
	if err != nil {
		return none, nil, err
	}
	w.sc = p.sc
	value, err := p.Await(ctx)
	if err != nil {
		w.Drop()
		return none, nil, err
	}
	return value, w, nil
}

// Watch is Get with a watcher for the node's next change.
func (s *Session) Watch(ctx context.Context, path string) (Node, *Watcher, error) {
	return getNode(path).watch(ctx, s, path)
}

// GetAllCached is GetAll for nodes that are read again and again. It leaves a watch on each, and reads a
// node again only after that has fired. A server sends the event before any later reply that shows the
// change, so on one connection the result is as new as the last reply before the call.
func (s *Session) GetAllCached(ctx context.Context, paths []string) ([]Node, error) {
	sc, err := s.awaitConn(ctx, failFast)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", driver.ErrUnavailable, err)
	}
	reads := make([]*Pending[Node], len(paths))
	for i, path := range paths {
		reads[i] = sc.cachedRead(path)
	}
	all := make([]Node, len(paths))
	for i, p := range reads {
		var readErr error
		if all[i], readErr = p.Await(ctx); readErr == nil {
			continue
		}
		p.watch.Drop()
		if !errors.Is(readErr, zk.ErrNoNode) {
			err = readErr
		}
	}
	return all, err
}

// cachedRead returns a read of path whose watch has not fired. It sends one if there is none.
func (sc *serverConn) cachedRead(path string) *Pending[Node] {
	var p *Pending[Node]
	sc.mu.Lock()
	for _, w := range sc.watches[path] { // an event removes them all
		p = cmp.Or(p, w.read.Load())
	}
	sc.mu.Unlock()
	if p == nil {
		w := &Watcher{sc: sc, path: path, fired: make(chan struct{})}
		p = getNode(path).send(sc, w)
		w.read.Store(p)
	}
	return p
}

// WatchChildren is Children with a watcher for the next child that comes or goes.
func (s *Session) WatchChildren(ctx context.Context, path string) ([]string, *Watcher, error) {
	return getChildren(path).watch(ctx, s, path)
}

// WatchCreation watches a node that was missing. The error is ErrNodeExists if it exists by now.
func (s *Session) WatchCreation(ctx context.Context, path string) (*Watcher, error) {
	w := &Watcher{path: path, fired: make(chan struct{})}
	p, err := getStat(path).begin(ctx, s, w)
	if err != nil {
		return nil, err
	}
	w.sc = p.sc
	_, err = p.Await(ctx)
	if errors.Is(err, zk.ErrNoNode) {
		return w, nil
	}
	w.Drop()
	return nil, cmp.Or(err, zk.ErrNodeExists)
}
