// Package faultproxy is a TCP proxy that simulates network faults: it delays, cuts and
// refuses connections, and silently drops data in one or both directions.
package faultproxy

import (
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/interlock-go/lock/internal/harness/ports"
)

// Mode is what the proxy does with connections and their bytes.
type Mode struct {
	fault string
	delay time.Duration
}

// Modes. A connection that has lost bytes is reset when the mode changes, since a real
// network never leaves a gap in a TCP stream.
var (
	Pass        = Mode{}
	Refuse      = Mode{fault: "refuse"}       // new connections are reset at once; existing ones stay (see Cut)
	Reset       = Mode{fault: "reset"}        // connections are reset when data arrive
	Blackhole   = Mode{fault: "blackhole"}    // nothing passes in either direction, not even the end of a connection
	DropReplies = Mode{fault: "drop replies"} // requests reach the server, its replies are lost
	HoldReplies = Mode{fault: "hold replies"} // requests reach the server, its replies wait for the next mode

	HoldRequests = Mode{fault: "hold requests"} // requests wait for the next mode, or for longer: see Overtake

	// Dead is like Blackhole, but its connections, old and new, stay silent in every later mode.
	Dead = Mode{fault: "dead"}
)

// Delay delays everything by d, in each direction.
func Delay(d time.Duration) Mode { return Mode{delay: d} }

// Proxy forwards connections to a server. Its methods may be called concurrently.
type Proxy struct {
	target   string
	listener *net.TCPListener
	requests atomic.Int64
	accepted atomic.Int64
	running  sync.WaitGroup

	mu      sync.Mutex
	mode    Mode
	changed chan struct{} // closed when mode changes
	pairs   map[*pair]struct{}
	closed  bool
	holdAt  int64 // the number of the request with which HoldRequests begins; 0 for none
}

// pair is a client's connection, and the connection to the server for it.
type pair struct {
	client, server *net.TCPConn
	open           atomic.Int32 // directions that have not ended
	lost           atomic.Bool  // bytes of a direction, or its proper end, were lost
	forgotten      atomic.Bool  // see Forget
	dead           atomic.Bool  // see Dead
	gone           chan struct{}
	once           sync.Once

	late chan struct{} // under Proxy.mu: if not nil, the client's data wait until it is closed
}

// New starts a proxy for target, a host:port, on a free port of 127.0.0.1.
func New(target string) (*Proxy, error) { return Listen("127.0.0.1:0", target) }

// Listen is like New, but listens on addr.
func Listen(addr, target string) (*Proxy, error) {
	l, err := net.Listen("tcp", addr)
	if err != nil {
		return nil, fmt.Errorf("fault proxy: %w", err)
	}
	p := &Proxy{target: target, listener: l.(*net.TCPListener), changed: make(chan struct{}), pairs: make(map[*pair]struct{})}
	p.running.Go(p.accept)
	return p, nil
}

// Addr returns the host:port on which the proxy listens.
func (p *Proxy) Addr() string { return p.listener.Addr().String() }

// Requests returns how many pieces of data clients have sent so far. If a client sends one
// request at a time, that is the number of its requests.
func (p *Proxy) Requests() int64 { return p.requests.Load() }

// Accepted returns how many connections clients have opened so far.
func (p *Proxy) Accepted() int64 { return p.accepted.Load() }

// Connections returns how many connections are open. Those that have lost data count until they are reset.
func (p *Proxy) Connections() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.pairs)
}

// SetMode sets the mode for all data that have not been forwarded yet.
func (p *Proxy) SetMode(m Mode) {
	p.mu.Lock()
	p.mode, p.holdAt = m, 0
	if m == Dead {
		for c := range p.pairs {
			c.dead.Store(true)
		}
	}
	close(p.changed)
	p.changed = make(chan struct{})
	p.mu.Unlock()
	p.cut(func(c *pair) bool { return c.lost.Load() && !c.dead.Load() })
}

// HoldRequestsAfter lets n more requests pass, as Requests counts them, and then sets the
// mode HoldRequests. SetMode cancels it.
func (p *Proxy) HoldRequestsAfter(n int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.holdAt = p.requests.Load() + int64(n) + 1
}

func (p *Proxy) countRequest() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.requests.Add(1) == p.holdAt {
		p.mode = HoldRequests
	}
}

// Overtake sets the mode Pass, except that data from clients on the existing connections
// wait until deliver is called, even if the client closes them. So requests on new
// connections overtake earlier ones.
func (p *Proxy) Overtake() (deliver func()) {
	late := make(chan struct{})
	p.mu.Lock()
	for c := range p.pairs {
		c.late = late
	}
	p.mu.Unlock()
	p.SetMode(Pass)
	return sync.OnceFunc(func() { close(late) })
}

// Cut resets all live connections (RST, not FIN).
func (p *Proxy) Cut() { p.cut(func(*pair) bool { return true }) }

// HangUp closes all live connections in order (FIN), as a server does with idle ones.
func (p *Proxy) HangUp() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for c := range p.pairs {
		c.client.Close()
		c.reset()
		delete(p.pairs, c)
	}
}

// Forget resets the server's side of all live connections. The clients notice only when
// they next send something, as behind a firewall that has lost its state.
func (p *Proxy) Forget() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for c := range p.pairs {
		if c.server != nil {
			c.forgotten.Store(true)
			c.server.SetLinger(0)
			c.server.Close()
		}
	}
}

// Close stops listening, resets all connections and waits for the proxy's
// goroutines.
func (p *Proxy) Close() {
	p.mu.Lock()
	p.closed = true
	p.mu.Unlock()
	_ = ports.CloseListener(p.listener)
	p.Cut()
	p.running.Wait()
}

func (p *Proxy) cut(which func(*pair) bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for c := range p.pairs {
		if which(c) {
			c.reset()
			delete(p.pairs, c)
		}
	}
}

func (p *Proxy) drop(c *pair) { p.cut(func(o *pair) bool { return o == c }) }

func (c *pair) reset() {
	c.once.Do(func() {
		close(c.gone)
		for _, conn := range []*net.TCPConn{c.client, c.server} {
			if conn != nil {
				conn.SetLinger(0)
				conn.Close()
			}
		}
	})
}

func (p *Proxy) now() (Mode, <-chan struct{}) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mode, p.changed
}

// overtaken returns the channel that the client's data have to wait for, or nil.
func (p *Proxy) overtaken(c *pair) <-chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	return c.late
}

func (p *Proxy) accept() {
	for {
		client, err := p.listener.AcceptTCP()
		if err != nil {
			return
		}
		p.accepted.Add(1)
		p.running.Go(func() { p.serve(&pair{client: client, gone: make(chan struct{})}) })
	}
}

// serve connects a new client to the server. In the modes Blackhole and Dead the server
// never learns of it.
func (p *Proxy) serve(c *pair) {
	mode, _ := p.now()
	if mode != Blackhole && mode != Dead && mode != Refuse {
		if server, err := net.DialTimeout("tcp", p.target, 5*time.Second); err == nil {
			c.server = server.(*net.TCPConn)
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	c.dead.Store(mode == Dead || p.mode == Dead)
	switch {
	case p.closed, p.mode == Refuse, c.server == nil && p.mode != Blackhole && !c.dead.Load():
		c.reset()
		return
	case c.server == nil:
		c.lost.Store(true)
	default:
		c.open.Store(2)
		p.running.Go(func() { p.pump(c, c.client, c.server, false) })
		p.running.Go(func() { p.pump(c, c.server, c.client, true) })
	}
	p.pairs[c] = struct{}{}
}

// pump forwards one direction until it ends.
func (p *Proxy) pump(c *pair, from, to *net.TCPConn, replies bool) {
	buf := make([]byte, 64<<10)
	for {
		n, err := from.Read(buf)
		if n > 0 && !replies {
			p.countRequest()
		}
		if err != nil && replies && c.forgotten.Load() {
			return
		}
		if err != nil && !errors.Is(err, io.EOF) {
			c.lost.Store(true) // a reset: no proper end of the stream follows
		}
		if !p.carry(c, buf[:n], to, replies) || err != nil {
			return
		}
	}
}

// carry forwards bytes according to the mode, or the end of the direction if there are
// none. It reports whether more may follow.
func (p *Proxy) carry(c *pair, bytes []byte, to *net.TCPConn, replies bool) bool {
	for came := time.Now(); ; {
		mode, changed := p.now()
		if late := p.overtaken(c); late != nil && !replies {
			select {
			case <-late:
			case <-c.gone:
				return false
			}
		}
		var wait <-chan time.Time
		switch {
		case c.dead.Load(), mode == Blackhole, mode == DropReplies && replies:
			c.lost.Store(true)
			return true
		case mode == HoldReplies && replies, mode == HoldRequests && !replies:
		case time.Since(came) < mode.delay:
			wait = time.After(mode.delay - time.Since(came))
		case mode == Reset:
			p.drop(c)
			return false
		case len(bytes) > 0:
			if _, err := to.Write(bytes); err != nil {
				p.drop(c)
				return false
			}
			return true
		default:
			if c.lost.Load() || to.CloseWrite() != nil || c.open.Add(-1) == 0 {
				p.drop(c)
			}
			return false
		}
		select {
		case <-wait:
		case <-changed:
		case <-c.gone:
			return false
		}
	}
}
