package record

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/interlock-go/lock"
)

const interlock = "interlock"

// ours is Interlock on the store that the URL names. The options are for each lock.
func ours(label string, url func(place) string, opts ...lock.Option) library {
	return library{name: interlock, label: label, open: func(ctx context.Context, p place, ttl time.Duration) (client, error) {
		l, err := lock.Open(ctx, url(p), lock.TTL(ttl))
		return ourClient{l, opts}, err
	}}
}

func ourURL(scheme, parameters string) func(place) string {
	return func(p place) string { return scheme + "://" + strings.Join(p.addrs, ",") + parameters }
}

type ourClient struct {
	l    lock.Locker
	opts []lock.Option
}

func (c ourClient) take(ctx context.Context, name string) (hold, error) {
	h, err := c.l.Acquire(ctx, name, c.opts...)
	return ourHold{h}, err
}

func (c ourClient) try(ctx context.Context, name string) (hold, bool, error) {
	h, err := c.l.TryAcquire(ctx, name, c.opts...)
	return ourHold{h}, errors.Is(err, lock.ErrHeld), err
}

func (c ourClient) close() { c.l.Close() }

type ourHold struct{ h *lock.Handle }

func (h ourHold) release(ctx context.Context) error { return h.h.Release(ctx) }
func (h ourHold) mine() bool                        { return h.h.Err() == nil }

func (h ourHold) token() int64 {
	t, _ := h.h.Token()
	return int64(t)
}
