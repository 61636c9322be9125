package etcd

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/url"
	"slices"
	"sync"
	"time"
)

const (
	lookupTimeout = 20 * time.Second       // allows for nameservers that are down
	lookupEvery   = 10 * time.Second       // how often host names are checked for a move
	fallbackDelay = 200 * time.Millisecond // before a dial uses cached addresses, or the next one
)

// dialer has the endpoints that are host names. gRPC would look a name up within each dial's
// timeout, and always prefer its first address, even if the member there is frozen.
type dialer map[string]*host

type host struct {
	name, port string

	mu        sync.Mutex
	addrs     []string      // of the last successful look-up, sorted
	err       error         // of the last look-up
	resolving chan struct{} // closed at the end of the look-up under way; nil if there is none
	connected string        // the address of the last connection
}

// newDialer returns an empty dialer if an HTTP proxy is configured, which only gRPC's own
// dialer uses.
func newDialer(endpoints []string) dialer {
	d := make(dialer)
	for _, endpoint := range endpoints {
		if proxy, _ := http.ProxyFromEnvironment(&http.Request{URL: &url.URL{Scheme: "https", Host: endpoint}}); proxy != nil {
			return nil
		}
		if name, port, err := net.SplitHostPort(endpoint); err == nil && net.ParseIP(name) == nil {
			d[endpoint] = &host{name: name, port: port}
		}
	}
	return d
}

// resolve starts a look-up unless one is under way. The channel is closed at its end.
func (h *host) resolve() <-chan struct{} {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.resolving == nil {
		h.resolving = make(chan struct{})
		go func() {
			ctx, cancel := context.WithTimeout(context.Background(), lookupTimeout)
			defer cancel()
			addrs, err := net.DefaultResolver.LookupHost(ctx, h.name)
			h.mu.Lock()
			defer h.mu.Unlock()
			if h.err = err; err == nil {
				h.addrs = slices.Sorted(slices.Values(addrs))
			}
			close(h.resolving)
			h.resolving = nil
		}()
	}
	return h.resolving
}

// cached returns the known addresses, with that of the last connection at the end.
func (h *host) cached() ([]string, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	next := slices.Index(h.addrs, h.connected) + 1
	return slices.Concat(h.addrs[next:], h.addrs[:next]), h.err
}

// addresses looks the name up. If that is slow or fails, it returns the cached addresses.
func (h *host) addresses(ctx context.Context) ([]string, error) {
	var slow <-chan time.Time
	if addrs, _ := h.cached(); len(addrs) > 0 {
		slow = time.After(fallbackDelay)
	}
	select {
	case <-h.resolve():
	case <-slow:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	addrs, err := h.cached()
	if len(addrs) == 0 {
		return nil, err
	}
	return addrs, nil
}

// resolveAny waits until one name has an address, so that a slow look-up does not count
// against the timeout of the first request.
func (d dialer) resolveAny(ctx context.Context) error {
	results := make(chan error, len(d))
	for _, h := range d {
		go func() {
			_, err := h.addresses(ctx)
			results <- err
		}()
	}
	var errs []error
	for range d {
		err := <-results
		if err == nil {
			return nil
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// dial connects to the first address of an endpoint that answers.
func (d dialer) dial(ctx context.Context, endpoint string) (net.Conn, error) {
	h := d[endpoint]
	if h == nil {
		return new(net.Dialer).DialContext(ctx, "tcp", endpoint)
	}
	addrs, err := h.addresses(ctx)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var first net.Conn
	var attempts sync.WaitGroup
	errs := make([]error, len(addrs))
	for i := 0; i < len(addrs) && ctx.Err() == nil; i++ {
		done := make(chan struct{})
		attempts.Go(func() {
			defer close(done)
			conn, err := new(net.Dialer).DialContext(ctx, "tcp", net.JoinHostPort(addrs[i], h.port))
			h.mu.Lock()
			defer h.mu.Unlock()
			switch {
			case err != nil:
				errs[i] = err
			case first != nil:
				conn.Close()
			default:
				first, h.connected = conn, addrs[i]
				cancel()
			}
		})
		select {
		case <-done:
		case <-time.After(fallbackDelay):
		}
	}
	if attempts.Wait(); first == nil {
		return nil, errors.Join(errors.Join(errs...), ctx.Err())
	}
	return first, nil
}

// hasMoved reports, once, that the name no longer has the address of the last connection.
func (h *host) hasMoved() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.connected == "" || slices.Contains(h.addrs, h.connected) {
		return false
	}
	h.connected = ""
	return true
}

// followMoves reconnects whenever a host name moves, although its old address still answers.
func (st *store) followMoves(h *host) {
	for {
		select {
		case <-time.After(lookupEvery):
		case <-st.life.Done():
			return
		}
		select {
		case <-h.resolve():
		case <-st.life.Done():
			return
		}
		if h.hasMoved() {
			st.reconnect()
			st.pulse.reset() // streams would stay on the old connection
			st.watches.reset()
		}
	}
}
