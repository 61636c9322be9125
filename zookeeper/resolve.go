package zookeeper

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/interlock-go/lock/driver"
)

const (
	lookupTimeout   = 30 * time.Second
	lookupInterval  = 10 * time.Second       // while connected
	lookupFreshness = 100 * time.Millisecond // before connecting: the maximum age of addresses, and of the wait for new ones
)

// endpoint is one address of a server.
type endpoint struct {
	name string // host:port, as configured
	addr string // ip:port
}

func (e endpoint) String() string {
	if e.name == e.addr {
		return e.name
	}
	return e.name + " (" + e.addr + ")"
}

// isDualStackOf reports whether e and other are an IPv4 and an IPv6 address of one name.
func (e endpoint) isDualStackOf(other endpoint) bool {
	return e.name == other.name && (e.addr[0] == '[') != (other.addr[0] == '[')
}

// nextIn returns the endpoint after e, or the first if e is not among them.
func (e endpoint) nextIn(all []endpoint) endpoint {
	return all[(slices.Index(all, e)+1)%len(all)]
}

// resolver caches the servers' addresses and refreshes them in the background, so that a
// slow or failed lookup cannot delay a reconnect until the session has expired.
type resolver struct {
	lookup lookupFunc

	mu        sync.Mutex
	hosts     []*host
	preferred endpoint // the last that accepted a session
}

// host is a configured server.
type host struct {
	name    string
	addrs   []string      // of the last successful lookup
	err     error         // of the last lookup
	at      time.Time     // when that ended
	pending chan struct{} // closed when the running lookup ends; nil if there is none
}

// lookupFunc resolves host:port to at least one ip:port.
type lookupFunc func(ctx context.Context, name string) ([]string, error)

// lookupAddrs is the lookupFunc of the system's resolver.
func lookupAddrs(ctx context.Context, name string) ([]string, error) {
	hostname, port, err := net.SplitHostPort(name)
	if err != nil {
		return nil, fmt.Errorf("%w: a server must be host:port", driver.ErrInvalid)
	}
	if _, err := netip.ParseAddr(hostname); err == nil || hostname == "" {
		return []string{name}, nil
	}
	addrs, err := net.DefaultResolver.LookupHost(ctx, hostname)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", driver.ErrUnavailable, err)
	}
	for i, ip := range addrs {
		addrs[i] = net.JoinHostPort(ip, port)
	}
	return addrs, nil
}

// start makes the first lookups, which end with life. It returns once all have ended, or
// a second or so after the first address is known.
func (r *resolver) start(ctx, life context.Context) error {
	pending := r.refresh(life, 0)
	for known := false; !awaitLookups(ctx, pending, time.Second) && !known; known = len(r.endpoints()) > 0 {
		if err := ctx.Err(); err != nil {
			return fmt.Errorf("%w: resolve the servers' names: %w", driver.ErrUnavailable, err)
		}
	}
	if len(r.endpoints()) == 0 {
		return r.snapshot()[0].err
	}
	return nil
}

// refresh looks up the names whose addresses are older than maxAge, and returns all
// running lookups.
func (r *resolver) refresh(life context.Context, maxAge time.Duration) (pending []chan struct{}) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, h := range r.hosts {
		if h.pending == nil && time.Since(h.at) >= maxAge {
			h.pending = make(chan struct{})
			go r.resolve(life, h)
		}
		if h.pending != nil {
			pending = append(pending, h.pending)
		}
	}
	return pending
}

func (r *resolver) resolve(ctx context.Context, h *host) {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	addrs, err := r.lookup(ctx, h.name)
	r.mu.Lock()
	defer r.mu.Unlock()
	// Ignore a mere change of order, or a round of attempts could skip an address.
	if err == nil && !slices.Equal(slices.Sorted(slices.Values(addrs)), slices.Sorted(slices.Values(h.addrs))) {
		h.addrs = addrs
	}
	close(h.pending)
	h.err, h.at, h.pending = err, time.Now(), nil
}

// awaitLookups reports whether all lookups ended within the timeout.
func awaitLookups(ctx context.Context, pending []chan struct{}, timeout time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for _, done := range pending {
		select {
		case <-done:
		case <-ctx.Done():
			return false
		}
	}
	return true
}

func (r *resolver) snapshot() []host {
	r.mu.Lock()
	defer r.mu.Unlock()
	all := make([]host, len(r.hosts))
	for i, h := range r.hosts {
		all[i] = *h
	}
	return all
}

// endpoints returns the known addresses, without duplicates. After start there is at least one.
func (r *resolver) endpoints() (all []endpoint) {
	for _, h := range r.snapshot() {
		for _, addr := range h.addrs {
			if e := (endpoint{h.name, addr}); !slices.Contains(all, e) {
				all = append(all, e)
			}
		}
	}
	return all
}

// first returns the endpoint that a new session should try first, if any.
func (r *resolver) first() endpoint {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.preferred
}

func (r *resolver) prefer(e endpoint) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.preferred = e
}
