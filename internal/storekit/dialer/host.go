package dialer

import (
	"context"
	"errors"
	"net"
	"slices"
	"time"

	"github.com/interlock-go/lock/internal/base/await"
)

// forgetAfter is how long a name that does not resolve is kept without a dial or a
// connection. A Redis Cluster may announce new names for ever.
const forgetAfter = time.Hour

// host is a name with its addresses. Dialer.mu guards it.
type host struct {
	name   string
	addrs  []string      // of the last successful lookup, in the order in which to try them
	err    error         // of the last lookup
	lookup chan struct{} // closed when the running lookup ends; nil if none runs
	used   time.Time

	known   map[string]*address // addrs, and earlier ones that are recent or in use
	removed bool                // the name does not exist, although another resolves
	changed chan struct{}       // tells follow that a dial has found an address absent
}

// usable returns the addresses that may be dialed.
func (h *host) usable() []string {
	if h.removed {
		return nil
	}
	return h.addrs
}

// avoid moves addr to the end of the order. h may be nil.
func (h *host) avoid(addr string) {
	if h == nil {
		return
	}
	if i := slices.Index(h.addrs, addr); i >= 0 {
		h.addrs = append(slices.Delete(h.addrs, i, i+1), addr)
	}
}

// update takes the addresses of a lookup. Those that are known keep their order, after the new ones.
func (h *host) update(addrs []string) {
	var added []string
	for _, a := range addrs {
		if !slices.Contains(h.addrs, a) && !slices.Contains(added, a) {
			added = append(added, a)
		}
	}
	h.addrs = slices.Concat(added, slices.DeleteFunc(h.addrs, func(a string) bool { return !slices.Contains(addrs, a) }))
}

// host returns the host of a name, and follows it from now on.
func (d *Dialer) host(name string) *host {
	d.mu.Lock()
	defer d.mu.Unlock()
	h := d.hosts[name]
	if h == nil {
		h = &host{name: name, known: make(map[string]*address), changed: make(chan struct{}, 1)}
		d.hosts[name] = h
		go d.follow(h)
	}
	h.used = time.Now()
	return h
}

// resolve looks h up, and returns its last good addresses if that fails or is slow.
func (d *Dialer) resolve(ctx context.Context, h *host) ([]string, error) {
	var slow <-chan time.Time
	d.mu.Lock()
	if len(h.addrs) > 0 {
		slow = time.After(fallbackDelay)
	}
	done := d.startLookup(h)
	d.mu.Unlock()
	select {
	case <-done:
	case <-slow:
	case <-ctx.Done():
		return nil, &net.DNSError{Name: h.name, Err: ctx.Err().Error(), UnwrapErr: ctx.Err(), IsTimeout: true}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(h.usable()) == 0 {
		return nil, h.err
	}
	if h.lookup == done {
		h.remember()
	}
	if len(h.absent()) > 0 && len(h.changed) == 0 {
		h.changed <- struct{}{}
	}
	return slices.Clone(h.addrs), nil
}

// startLookup begins a lookup unless one is running, and returns a channel for its end. The
// lookup outlives its callers, or a name that resolves more slowly than a request times out
// could never be reached. d.mu is held.
func (d *Dialer) startLookup(h *host) <-chan struct{} {
	if h.lookup != nil {
		return h.lookup
	}
	h.lookup = make(chan struct{})
	go func() {
		ctx, cancel := context.WithTimeout(d.life, CallbackTimeout)
		defer cancel()
		began := time.Now()
		addrs, err := await.Call(ctx, func() ([]string, error) { return d.config.Lookup(ctx, h.name) }, nil)
		if err == nil && len(addrs) == 0 {
			err = &net.DNSError{Name: h.name, Err: "no addresses", IsNotFound: true}
		}
		if dns, ok := errors.AsType[*net.DNSError](err); ok && dns.IsNotFound {
			d.checkRemoved(h, err)
		}
		d.mu.Lock()
		defer d.mu.Unlock()
		if err == nil {
			h.confirm(addrs, time.Since(began) >= fallbackDelay)
			h.update(addrs)
			h.err, h.removed = nil, false
		} else {
			h.err = err
			h.remember()
		}
		close(h.lookup)
		h.lookup = nil
	}()
	return h.lookup
}

// checkRemoved decides whether a name that does not exist was removed. A nameserver that has lost
// its zone says the same of every name, so the others are looked up again.
func (d *Dialer) checkRemoved(h *host, notFound error) {
	var lookups []<-chan struct{}
	d.mu.Lock()
	h.err = notFound
	if len(h.usable()) > 0 {
		for _, other := range d.resolving() {
			lookups = append(lookups, d.startLookup(other))
		}
		h.removed = len(lookups) > 0
	}
	d.mu.Unlock()
	ctx, cancel := context.WithTimeout(d.life, fallbackDelay)
	defer cancel()
	for _, done := range lookups {
		select {
		case <-done:
		case <-ctx.Done():
		}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	h.removed = len(d.resolving()) > 0
}

// resolving returns the hosts whose last lookup succeeded. d.mu is held.
func (d *Dialer) resolving() (hosts []*host) {
	for _, h := range d.hosts {
		if h.err == nil && len(h.addrs) > 0 {
			hosts = append(hosts, h)
		}
	}
	return hosts
}

// refresh waits for a lookup of h, which ends with d.life.
func (d *Dialer) refresh(h *host) {
	d.mu.Lock()
	done := d.startLookup(h)
	d.mu.Unlock()
	<-done
}

// follow keeps the addresses of h recent, and replaces the connections that it has left.
func (d *Dialer) follow(h *host) {
	for ticks := time.Tick(LookupInterval); ; {
		select {
		case <-ticks:
			d.refresh(h)
		case <-h.changed:
		case <-d.life.Done():
			return
		}
		d.recheck(h)
		if !d.checkHost(h) {
			return
		}
	}
}

// checkHost acts on a new lookup of h. It returns false if h was forgotten.
func (d *Dialer) checkHost(h *host) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	for c := range d.conns {
		if c.host == h {
			h.used = time.Now()
			if c.moved() {
				d.startProbe(c.name, (*conn).moved)
			}
		}
	}
	if h.err != nil && time.Since(h.used) > forgetAfter {
		delete(d.hosts, h.name)
		return false
	}
	return true
}
