package etcd

import (
	"context"
	"crypto/rand"
	"reflect"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/metadata"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/backoff"
)

// watches has the watches of a Locker's waiters. They share a stream that stays open
// between waits, because each stream needs a login if etcd has users. If a watch fails,
// or missed an event, all watches move to a new stream, which the client opens at the
// next server.
type watches struct {
	mu      sync.Mutex
	cur     *watchStream
	retryAt driver.Instant // no new stream until then, since several failed
	pause   time.Duration  // after the next failure; 0 once a stream has opened
	backoff backoff.Exponential
}

type watchStream struct {
	watcher clientv3.Watcher
	ctx     context.Context // of all its watches
	end     context.CancelFunc
	open    atomic.Bool
}

// watch reports the deletion of a key, or of any key in a queue.
type watch struct {
	st     *store
	stream *watchStream
	key    string
	end    context.CancelFunc

	wake    chan struct{} // holds a value when it is time to look at the queue
	open    atomic.Bool
	sure    atomic.Bool // the key existed when the watch was open, so its deletion will be reported
	deleted atomic.Bool
	over    atomic.Bool
}

// stream returns the current stream, or nil for a while after several failed.
func (ws *watches) stream(st *store) *watchStream {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if ws.cur != nil {
		return ws.cur
	}
	if !ws.retryAt.Reached(driver.Now()) {
		return nil
	}
	s := new(watchStream)
	// The client opens a separate stream for each different metadata. The servers ignore
	// this entry.
	s.ctx = metadata.AppendToOutgoingContext(clientv3.WithRequireLeader(forStream(st.life)), "interlock-stream", rand.Text())
	s.ctx, s.end = context.WithCancel(s.ctx)
	var closeStream func()
	s.watcher, closeStream = st.newWatcher(s.ctx)
	ws.cur = s
	slow := ws.timeout(st) + 2*ws.pause
	st.bg.Go(func() { // an endless watch keeps the stream open
		defer ws.opensWithin(slow, s, &s.open).Stop()
		for res := range s.watcher.Watch(s.ctx, st.prefix, clientv3.WithCreatedNotify()) {
			if res.Created && !res.Canceled {
				s.open.Store(true)
				ws.mu.Lock()
				ws.pause = 0
				ws.backoff.Reset()
				ws.mu.Unlock()
			}
		}
		ws.fail(s)
		closeStream()
	})
	return s
}

// newWatcher returns a Watcher for the stream of ctx, and a function that closes the stream. The
// client leaves it open if its last watch is cancelled before the server has created it.
func (st *store) newWatcher(ctx context.Context) (clientv3.Watcher, func()) {
	if st.client.ActiveConnection() != nil {
		if w := clientv3.NewWatcher(st.client); reflect.TypeOf(w) == reflect.TypeOf(st.client.Watcher) {
			return w, func() { _ = w.Close() }
		}
	}
	// A wrapper, such as a namespace, can be neither copied nor closed. So a last watch is
	// cancelled once it has been created.
	return st.client.Watcher, func() {
		ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
		stop := context.AfterFunc(st.life, cancel)
		if st.life.Err() == nil {
			st.client.Watch(ctx, st.prefix)
		}
		stop()
		cancel()
	}
}

// fail ends a stream, with all its watches.
func (ws *watches) fail(s *watchStream) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	s.end()
	if ws.cur != s {
		return
	}
	ws.cur, ws.retryAt = nil, driver.Now().Add(ws.pause)
	ws.pause = ws.backoff.Next()
}

// timeout returns after what time a silent stream has failed. The time is longer if a new
// stream needs a login, which would slow busy servers down further.
func (ws *watches) timeout(st *store) time.Duration {
	if st.client.Username != "" || st.own != nil && st.own.logins.user != "" {
		return max(time.Second, 2*st.latency.expected())
	}
	return 2 * st.latency.expected()
}

// opensWithin fails the stream if open is not set within d.
func (ws *watches) opensWithin(d time.Duration, s *watchStream, open *atomic.Bool) *time.Timer {
	return time.AfterFunc(d, func() {
		if !open.Load() {
			ws.fail(s)
		}
	})
}

// watch starts to watch a key that existed at the revision seen. It returns nil if there is
// no stream at the moment.
func (st *store) watch(key string, seen int64) *watch {
	s := st.watches.stream(st)
	if s == nil {
		return nil
	}
	ctx, cancel := context.WithCancel(s.ctx)
	w := &watch{st: st, stream: s, key: key, end: cancel, wake: make(chan struct{}, 2)}
	st.bg.Go(func() {
		defer func() {
			w.over.Store(true)
			w.wake <- struct{}{}
		}()
		if s.open.Load() {
			defer st.watches.opensWithin(st.watches.timeout(st), s, &w.open).Stop()
		}
		// The watch has no start revision: etcd serves watches of past revisions only ten
		// times a second.
		opts := []clientv3.OpOption{clientv3.WithCreatedNotify(), clientv3.WithFilterPut()}
		if strings.HasSuffix(key, "~") {
			opts = append(opts, clientv3.WithRange(queueEnd(key)))
		}
		for res := range s.watcher.Watch(ctx, key, opts...) {
			switch {
			case len(res.Events) > 0:
				w.deleted.Store(true)
				return
			case res.Canceled || w.open.Swap(true):
			case res.Header.Revision > seen: // events before the watch was open are not reported
				w.wake <- struct{}{}
			default:
				w.sure.Store(true)
			}
		}
		if ctx.Err() == nil {
			st.watches.fail(s)
		}
	})
	return w
}

// sawDelete reports whether the key was deleted; w may be nil.
func (w *watch) sawDelete() bool { return w != nil && w.deleted.Load() }

// close ends the watch; w may be nil. If the key is gone and the watch does not report that
// soon, though it should, its stream has failed.
func (w *watch) close(gone bool) {
	switch {
	case w == nil:
	case !gone || w.deleted.Load() || !w.sure.Load():
		w.end()
	default:
		time.AfterFunc(w.st.watches.timeout(w.st), func() {
			if !w.deleted.Load() {
				w.st.watches.fail(w.stream)
			}
			w.end()
		})
	}
}
