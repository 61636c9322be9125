package redisconn

import (
	"context"
	"crypto/rand"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock/internal/base/backoff"
)

const (
	// subscribeWait is how long a waiter waits for the subscription before it asks for the
	// lock by itself.
	subscribeWait = time.Second
	// testEvery is how often a subscription is tested while it has waiters, and echoWait
	// how long the test's message may take.
	testEvery = 2 * time.Second
	echoWait  = time.Second
	// confirmWait is how long the server may take to confirm a subscription.
	confirmWait = 5 * time.Second
	// refusedFor is how long to wait after the server refused a subscription.
	refusedFor = 30 * time.Second
)

// Subscription is the connection on which a server tells all waiters of a store that a
// lock is offered to them. It is made for the first waiter and then kept. Its methods may
// be called from any goroutine.
type Subscription struct {
	Name string // the end of the channel's name, which waiters put into the queue

	client      goredis.UniversalClient
	channel     string                // the prefix and Name
	counts      bool                  // PUBLISH counts all listeners
	reconnected func(context.Context) // called when the subscription is up again; may be nil

	mu      sync.Mutex
	waiters map[string]func() // by id
	up      bool              // the server has confirmed the subscription
	before  bool              // it has done so before
	changed chan struct{}     // closed when up turns true or the server refuses
	refused time.Time         // when the server last refused
	pubsub  *goredis.PubSub
	cancel  context.CancelFunc // nil if run is not running
	done    chan struct{}
	closed  bool

	health *time.Timer   // set while there are waiters
	armed  bool          // the timer or its test is running
	echo   chan struct{} // gets a value when a test's message arrives
}

// NewSubscription returns a Subscription that does not connect yet. channels is the start
// of the channels' names. counts says that PUBLISH counts all listeners, which it does
// not in a Cluster. reconnected, if it is not nil, is called when the subscription is up
// again, perhaps with another server.
func NewSubscription(client goredis.UniversalClient, channels string, counts bool, reconnected func(context.Context)) *Subscription {
	name := rand.Text()
	return &Subscription{
		Name: name, client: client, channel: channels + name, counts: counts, reconnected: reconnected,
		waiters: make(map[string]func()), changed: make(chan struct{}), echo: make(chan struct{}, 1),
	}
}

// Listen makes the subscription call wake when the lock is offered to the waiter id, and when
// a message may have been missed. wake must not block. If the subscription is not up, Listen does nothing and
// returns false: see Start.
func (s *Subscription) Listen(id string, wake func()) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.up {
		return false
	}
	s.waiters[id] = wake
	if !s.armed {
		s.armed = true
		s.health.Reset(testEvery)
	}
	return true
}

// Leave undoes Listen.
func (s *Subscription) Leave(id string) {
	s.mu.Lock()
	delete(s.waiters, id)
	s.mu.Unlock()
}

// State reports whether the subscription is up, and how many waiters listen.
func (s *Subscription) State() (up bool, waiters int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.up, len(s.waiters)
}

// Start begins to subscribe, waits a little for that, and reports whether the
// subscription is up.
func (s *Subscription) Start(ctx context.Context) bool {
	s.mu.Lock()
	if s.closed || time.Since(s.refused) < refusedFor {
		s.mu.Unlock()
		return false
	}
	if s.cancel == nil {
		var running context.Context
		running, s.cancel = context.WithCancel(context.Background())
		s.done = make(chan struct{})
		s.health = time.AfterFunc(time.Hour, func() { s.test(running) })
		s.health.Stop()
		go s.run(running, s.done)
	}
	changed := s.changed
	s.mu.Unlock()
	timeout := time.NewTimer(subscribeWait)
	defer timeout.Stop()
	select {
	case <-changed:
	case <-ctx.Done():
	case <-timeout.C:
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.up
}

// run keeps the subscription until ctx ends or the server refuses it.
func (s *Subscription) run(ctx context.Context, done chan struct{}) {
	defer close(done)
	retry := backoff.Exponential{Min: 10 * time.Millisecond, Max: time.Second}
	retrySlow := backoff.Exponential{Min: time.Second, Max: 10 * time.Second} // a login adds to the server's load
	ctx = withPatience(ctx)
	for ctx.Err() == nil {
		pubsub := s.client.Subscribe(ctx, s.channel)
		s.mu.Lock()
		s.pubsub = pubsub
		closed := s.closed
		s.mu.Unlock()
		for more := !closed; more; {
			m, err := pubsub.ReceiveTimeout(ctx, s.receiveTimeout())
			if err == nil {
				retry.Reset()
				retrySlow.Reset()
				switch m := m.(type) {
				case *goredis.Subscription:
					s.confirmed(ctx)
				case *goredis.Message:
					s.message(m.Payload)
				}
				continue
			}
			// The next call replaces a connection that broke, but not one that is silent.
			more = !s.down(err) && !TimedOut(err) && !errors.Is(err, goredis.ErrClosed) && ctx.Err() == nil
			if ctx.Err() == nil {
				Missed(ctx, s.client, err)
			}
			if TimedOut(err) {
				backoff.Sleep(ctx, retrySlow.Next())
			} else {
				backoff.Sleep(ctx, retry.Next())
			}
		}
		pubsub.Close() //nolint:errcheck // it is given up
	}
}

// receiveTimeout returns how long to wait for the server's next message; 0 is for ever.
func (s *Subscription) receiveTimeout() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.up {
		return 0
	}
	return confirmWait
}

// confirmed notes that the subscription is up. It wakes all waiters, since they may have
// missed a message before.
func (s *Subscription) confirmed(ctx context.Context) {
	s.mu.Lock()
	again := s.before
	s.before = true
	if !s.up {
		s.up = true
		close(s.changed)
	}
	s.mu.Unlock()
	s.wakeAll()
	if again && s.reconnected != nil {
		s.reconnected(ctx)
	}
}

func (s *Subscription) wakeAll() {
	s.mu.Lock()
	wakes := slices.Collect(maps.Values(s.waiters))
	s.mu.Unlock()
	for _, wake := range wakes {
		wake()
	}
}

// message wakes the waiter that a message names. A message without an id is a test's.
func (s *Subscription) message(text string) {
	id, _, _ := strings.Cut(text, " ")
	if id == "" {
		select {
		case s.echo <- struct{}{}:
		default:
		}
		return
	}
	s.mu.Lock()
	wake := s.waiters[id]
	s.mu.Unlock()
	if wake != nil {
		wake()
	}
}

// down notes that the connection broke, and reports whether the server refused it. It
// wakes the waiters, so that they find out whether the server has died.
func (s *Subscription) down(err error) bool {
	refused := Answered(err) && !turnedAway(err)
	s.mu.Lock()
	was := s.up
	if was {
		s.up = false
		s.changed = make(chan struct{})
	}
	if refused {
		s.refused = time.Now()
		close(s.changed)
		s.changed = make(chan struct{})
		s.cancel()
		s.cancel = nil
	}
	s.mu.Unlock()
	if was {
		s.wakeAll()
	}
	return refused
}

// test publishes a message, as a release would. If it does not arrive, test closes the
// connection: it is broken without notice, or leads to a server that is no longer the
// master.
func (s *Subscription) test(ctx context.Context) {
	s.mu.Lock()
	pubsub := s.pubsub
	if len(s.waiters) == 0 || s.closed || pubsub == nil {
		s.armed = false
		s.mu.Unlock()
		return
	}
	up := s.up
	s.mu.Unlock()
	if up && !s.hears(ctx) {
		pubsub.Close() //nolint:errcheck // run makes another
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		s.armed = false
		return
	}
	s.health.Reset(testEvery)
}

// hears reports whether a test's message arrives. It returns true if the message could
// not be sent, which says nothing about the subscription.
func (s *Subscription) hears(ctx context.Context) bool {
	select {
	case <-s.echo: // of an earlier test
	default:
	}
	sending, cancel := context.WithTimeout(ctx, echoWait)
	defer cancel()
	heard, err := s.client.Publish(sending, s.channel, "").Result()
	switch {
	case err != nil:
		return true
	case heard == 0 && s.counts:
		return false
	}
	select {
	case <-s.echo:
		return true
	case <-time.After(echoWait): // from now, since a slow server may have used up the time
	case <-ctx.Done():
	}
	return false
}

// Close ends the subscription and its goroutine.
func (s *Subscription) Close() {
	s.mu.Lock()
	s.closed = true
	cancel := s.cancel
	pubsub := s.pubsub
	done := s.done
	if s.health != nil {
		s.health.Stop()
	}
	s.mu.Unlock()
	if cancel == nil {
		return
	}
	cancel()
	if pubsub != nil {
		go pubsub.Close() //nolint:errcheck // it is given up
	}
	select {
	case <-done:
	case <-time.After(time.Second): // a user's callback blocks the connection; run ends when it returns
	}
}
