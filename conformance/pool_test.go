package conformance_test

import (
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"time"

	"github.com/interlock-go/lock/internal/storekit/dialer"
)

// pool keeps the connections of a storeClient. A nil pool dials for each request.
type pool struct {
	flaw   string
	dialer *dialer.Dialer

	mu     sync.Mutex
	idle   []net.Conn
	first  string // the address of the first connection
	opened time.Time
}

func newPool(flaw string) *pool { return &pool{flaw: flaw, dialer: dialer.New(dialer.Config{})} }

func (p *pool) get(ctx context.Context, addr string) (net.Conn, error) {
	if p == nil {
		return new(net.Dialer).DialContext(ctx, "tcp", addr)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for len(p.idle) > 0 {
		c := p.idle[0]
		if p.idle = p.idle[1:]; !p.isObsolete(c) {
			return c, nil
		}
		c.Close()
	}
	dial := p.dialer.Dial
	switch {
	case p.flaw == "forgets addresses when DNS fails", p.flaw == "always dials the first address":
		dial = new(net.Dialer).DialContext
	case p.flaw == "looks a name up once" && p.first != "":
		addr = p.first
	}
	c, err := dial(ctx, "tcp", addr)
	if err == nil {
		p.first, p.opened = c.RemoteAddr().String(), time.Now()
	}
	return c, err
}

func (p *pool) isObsolete(c net.Conn) bool {
	return dialer.Moved(c) && p.flaw != "stays with an address that the name has left" ||
		time.Since(p.opened) > time.Second && p.flaw == "closes connections after a second"
}

func (p *pool) put(c net.Conn, works bool) {
	if p == nil || !works {
		c.Close()
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.idle = append(p.idle, c)
}

func (p *pool) callsRefusal(err error) bool {
	return p != nil && p.flaw == "takes the end of a connection for a refusal" && errors.Is(err, io.EOF)
}

func (p *pool) close() {
	if p == nil {
		return
	}
	p.dialer.Close()
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, c := range p.idle {
		c.Close()
	}
}
