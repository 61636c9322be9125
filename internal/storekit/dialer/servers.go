package dialer

import (
	"cmp"
	"context"
	"net"
	"time"
)

// Await looks up names, host:port each, so that a slow nameserver does not use up the timeout
// of a first request. Once one has an address, it gives the others the time grace. It fails
// only if none has one.
func (d *Dialer) Await(ctx context.Context, names []string, grace time.Duration) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	results := make(chan error, len(names))
	for _, name := range names {
		go func() {
			hostname, _, err := net.SplitHostPort(name)
			if err == nil {
				_, err = d.Lookup(ctx, hostname)
			}
			results <- err
		}()
	}
	var firstErr error
	var graceOver <-chan time.Time
	for range names {
		select {
		case err := <-results:
			if firstErr = cmp.Or(firstErr, err); err == nil && graceOver == nil {
				graceOver = time.After(grace)
			}
		case <-graceOver:
			return nil
		}
	}
	if graceOver != nil {
		return nil
	}
	return firstErr
}

// Addrs returns the last good addresses of name, with its port. It does not wait for a lookup.
// An answer may have only a part of the addresses, so ask Moved whether one has left.
func (d *Dialer) Addrs(name string) (addrs []string) {
	hostname, port, err := net.SplitHostPort(name)
	if err != nil {
		return nil
	}
	if !d.resolves(hostname) {
		return []string{name}
	}
	h := d.host(hostname)
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, addr := range h.usable() {
		addrs = append(addrs, withPort(addr, port))
	}
	return addrs
}
