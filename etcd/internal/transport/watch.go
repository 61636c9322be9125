package transport

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"iter"
	"reflect"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/metadata"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/backoff"
)

// watches has the watches of a Client. They share a stream that stays open
// between watches, because each stream needs a login if etcd has users. If a watch fails,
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

// Range is the keys from Key to just before End, or Key alone if End is empty.
type Range struct{ Key, End string }

// Watch reports the first deletion in a Range.
type Watch struct {
	client *Client
	stream *watchStream
	keys   Range
	end    context.CancelFunc

	wake    chan struct{}
	open    atomic.Bool
	sure    atomic.Bool // the key existed when the watch was open, so its deletion will be reported
	deleted atomic.Bool
	over    atomic.Bool
}

// stream returns the current stream, or nil for a while after several failed.
func (ws *watches) stream(c *Client) *watchStream {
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
	s.ctx = metadata.AppendToOutgoingContext(clientv3.WithRequireLeader(forStream(c.life)), "interlock-stream", rand.Text())
	s.ctx, s.end = context.WithCancel(s.ctx)
	var closeStream func()
	s.watcher, closeStream = c.newWatcher(s.ctx)
	ws.cur = s
	slow := ws.timeout(c) + 2*ws.pause
	c.bg.Go(func() { // an endless watch keeps the stream open
		defer ws.opensWithin(slow, s, &s.open).Stop()
		for res := range s.responses(s.ctx, c.prefix, clientv3.WithCreatedNotify()) {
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

// responses yields those of one watch, until it or ctx ends. The client can deadlock if a stream ends
// just after the server has refused a watch, as for an expired login. It then leaves a channel open.
func (s *watchStream) responses(ctx context.Context, key string, opts ...clientv3.OpOption) iter.Seq[*clientv3.WatchResponse] {
	return func(yield func(*clientv3.WatchResponse) bool) {
		watch := s.watcher.Watch(ctx, key, opts...)
		for {
			select {
			case res, open := <-watch:
				if !open || !yield(&res) {
					return
				}
			case <-ctx.Done():
				return
			}
		}
	}
}

// newWatcher returns a Watcher for the stream of ctx, and a function that closes the stream. The
// client leaves it open if its last watch is cancelled before the server has created it.
func (c *Client) newWatcher(ctx context.Context) (clientv3.Watcher, func()) {
	if c.client.ActiveConnection() != nil {
		if w := clientv3.NewWatcher(c.client); reflect.TypeOf(w) == reflect.TypeOf(c.client.Watcher) {
			return w, func() { go w.Close() } //nolint:errcheck // it may never return: see responses
		}
	}
	// A wrapper, such as a namespace, can be neither copied nor closed. So a last watch is
	// cancelled once it has been created.
	return c.client.Watcher, func() {
		ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
		stop := context.AfterFunc(c.life, cancel)
		if c.life.Err() == nil {
			c.client.Watch(ctx, c.prefix)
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
	ws.cur = nil
	ws.retryAt = driver.Now().Add(ws.pause)
	ws.pause = ws.backoff.Next()
}

// timeout returns after what time a silent stream has failed. The time is longer if a new
// stream needs a login, which would slow busy servers down further.
func (ws *watches) timeout(c *Client) time.Duration {
	if c.client.Username != "" || c.connector != nil && c.connector.logins.user != "" {
		return max(time.Second, 2*c.latency.expected())
	}
	return 2 * c.latency.expected()
}

// opensWithin fails the stream if open is not set within d.
func (ws *watches) opensWithin(d time.Duration, s *watchStream, open *atomic.Bool) *time.Timer {
	return time.AfterFunc(d, func() {
		if !open.Load() {
			ws.fail(s)
		}
	})
}

// WatchDelete starts to watch keys that existed at the revision seen. It returns nil if there is
// no stream at the moment.
func (c *Client) WatchDelete(keys Range, seen int64) *Watch {
	s := c.watches.stream(c)
	if s == nil {
		return nil
	}
	ctx, cancel := context.WithCancel(s.ctx)
	w := &Watch{client: c, stream: s, keys: keys, end: cancel, wake: make(chan struct{}, 2)}
	c.bg.Go(func() {
		defer func() {
			w.over.Store(true)
			w.wake <- struct{}{}
		}()
		if s.open.Load() {
			defer c.watches.opensWithin(c.watches.timeout(c), s, &w.open).Stop()
		}
		// The watch has no start revision: etcd serves watches of past revisions only ten
		// times a second.
		opts := []clientv3.OpOption{clientv3.WithCreatedNotify(), clientv3.WithFilterPut()}
		if keys.End != "" {
			opts = append(opts, clientv3.WithRange(keys.End))
		}
		for res := range s.responses(ctx, keys.Key, opts...) {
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
			c.watches.fail(s)
		}
	})
	return w
}

// SawDelete reports whether a key was deleted; w may be nil.
func (w *Watch) SawDelete() bool { return w != nil && w.deleted.Load() }

// Wake receives a value when it is time to read the keys again.
func (w *Watch) Wake() <-chan struct{} { return w.wake }

// Reuse reports whether w still watches keys, which the caller has just read again. Otherwise it
// closes w, and takes other keys to mean that one of its own was deleted. w may be nil.
func (w *Watch) Reuse(keys Range) bool {
	switch {
	case w == nil:
		return false
	case w.keys != keys:
		w.CloseDeleted()
		return false
	case w.over.Load():
		w.Close()
		return false
	case w.open.Load():
		w.sure.Store(true)
	}
	return true
}

// Close ends the watch; w may be nil.
func (w *Watch) Close() {
	if w != nil {
		w.end()
	}
}

// CloseDeleted is Close for a caller who knows that a key was deleted. If the watch does not report
// that soon, though it should, its stream has failed.
func (w *Watch) CloseDeleted() {
	if w == nil || w.deleted.Load() || !w.sure.Load() {
		w.Close()
		return
	}
	time.AfterFunc(w.client.watches.timeout(w.client), func() {
		if !w.deleted.Load() {
			w.client.watches.fail(w.stream)
		}
		w.end()
	})
}

var errWatchEnded = fmt.Errorf("%w: the watch stream failed", driver.ErrUnavailable)

// WatchChanges calls changed once the watch is open and after each change of keys, until ctx ends
// or the stream fails.
func (c *Client) WatchChanges(ctx context.Context, keys Range, changed func()) error {
	s := c.watches.stream(c)
	if s == nil {
		return errWatchEnded
	}
	watchCtx, cancel := context.WithCancel(s.ctx)
	defer cancel()
	defer context.AfterFunc(ctx, cancel)()
	var open atomic.Bool
	if s.open.Load() {
		defer c.watches.opensWithin(c.watches.timeout(c), s, &open).Stop()
	}
	var err error
	for res := range s.responses(watchCtx, keys.Key, clientv3.WithRange(keys.End), clientv3.WithCreatedNotify()) {
		if err = res.Err(); err != nil {
			break
		}
		if err = c.guard.checkHeader(res.Header); err != nil {
			break
		}
		open.Store(true)
		changed()
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	c.watches.fail(s)
	return ClassifyError(cmp.Or(err, errWatchEnded))
}
