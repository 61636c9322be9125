package dialer

import (
	"context"
	"net"
	"time"

	"github.com/interlock-go/lock/internal/base/await"
)

// probePause is the least time between two probes of one name.
const probePause = 500 * time.Millisecond

// Replace reports that a request to name, which is host:port, timed out, or that its server
// cannot serve. "" stands for every name. The addresses in use are put last, and the present
// connections are closed once Config.Probe has succeeded. Replace does not wait, and does
// nothing while a probe of that name runs, so it may be called after every such error.
func (d *Dialer) Replace(name string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	old := make(map[*conn]bool)
	for c := range d.conns {
		if (name == "" || c.name == name) && !d.probing[c.name] {
			old[c] = true
			c.host.avoid(c.addr)
		}
	}
	for c := range old {
		d.startProbe(c.name, func(c *conn) bool { return old[c] })
	}
}

// startProbe closes the obsolete connections to name if a new one works. d.mu is held, also
// during calls of obsolete.
func (d *Dialer) startProbe(name string, obsolete func(*conn) bool) {
	if d.config.Probe == nil || d.probing[name] {
		return
	}
	d.probing[name] = true
	go func() {
		if d.probe(name) {
			for _, c := range d.find(name, obsolete) {
				closeConn(c)
			}
		}
		select {
		case <-time.After(probePause):
		case <-d.life.Done():
			return
		}
		d.mu.Lock()
		defer d.mu.Unlock()
		delete(d.probing, name)
	}()
}

func (d *Dialer) probe(name string) bool {
	ctx, cancel := context.WithTimeout(d.life, CallbackTimeout)
	defer cancel()
	return await.Err(ctx, func() error { return d.config.Probe(ctx, name) }) == nil
}

func (d *Dialer) find(name string, match func(*conn) bool) (found []*conn) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for c := range d.conns {
		if c.name == name && match(c) {
			found = append(found, c)
		}
	}
	return found
}

// Origin returns the Dialer that made c, and the host:port to which c belongs. The Dialer is nil
// if none did.
func Origin(c net.Conn) (d *Dialer, name string) {
	if own := unwrap(c); own != nil {
		return own.dialer, own.name
	}
	return nil, ""
}

// Disconnect closes the connections to name at once, for a server that must not be used any more.
func (d *Dialer) Disconnect(name string) {
	for _, c := range d.find(name, func(*conn) bool { return true }) {
		closeConn(c)
	}
}
