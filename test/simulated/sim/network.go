package sim

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"regexp"
	"sync"
	"syscall"
	"time"
)

// stream is one direction of a connection: what is written comes out in order,
// each piece at its time. Writing never blocks.
type stream struct {
	delay func(data []byte) (way, slack time.Duration)
	gate  func() time.Time // nothing comes out before; it may move on while somebody waits

	mu      sync.Mutex
	pieces  []piece
	changed chan struct{} // closed and replaced when something happens
	err     error         // the connection was reset: what is on the way is gone
	patient time.Time     // the read deadline
}

type piece struct {
	data  []byte
	at    time.Time
	slack time.Duration // after a gate that opens for many
	end   bool          // the writer has closed
	near  bool          // it does not come from afar, so no gate holds it
}

func newStream(delay func([]byte) (way, slack time.Duration), gate func() time.Time) *stream {
	return &stream{delay: delay, gate: gate, changed: make(chan struct{})}
}

// happened wakes the reader. s.mu is held.
func (s *stream) happened() {
	close(s.changed)
	s.changed = make(chan struct{})
}

func (s *stream) write(data []byte, end bool) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.err != nil {
		return s.err
	}
	way, slack := s.delay(data)
	s.pieces = append(s.pieces, piece{data: bytes.Clone(data), at: time.Now().Add(way), slack: slack, end: end})
	s.happened()
	return nil
}

func (s *stream) reset(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.err == nil {
		s.err = err
		s.happened()
	}
}

func (s *stream) setDeadline(t time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.patient = t
	s.happened()
}

// read waits for the next piece. The deadline passes late while the gate is
// closed for a reader that is stopped: see conn.
func (s *stream) read(b []byte, late func() time.Time) (int, error) {
	for {
		s.mu.Lock()
		now := time.Now()
		if s.err != nil {
			defer s.mu.Unlock()
			return 0, s.err
		}
		var next time.Time
		if len(s.pieces) > 0 {
			p := &s.pieces[0]
			if next = p.at; !p.near {
				next = later(p.at, s.gate().Add(p.slack))
			}
			if !next.After(now) {
				defer s.mu.Unlock()
				if p.end {
					return 0, io.EOF
				}
				n := copy(b, p.data)
				if p.data = p.data[n:]; len(p.data) == 0 {
					s.pieces = s.pieces[1:]
				}
				return n, nil
			}
		}
		if !s.patient.IsZero() {
			patient := later(s.patient, late())
			if !patient.After(now) {
				defer s.mu.Unlock()
				return 0, os.ErrDeadlineExceeded
			}
			if next.IsZero() || patient.Before(next) {
				next = patient
			}
		}
		changed := s.changed
		s.mu.Unlock()
		if next.IsZero() {
			<-changed
			continue
		}
		timer := time.NewTimer(next.Sub(now))
		select {
		case <-changed:
		case <-timer.C:
		}
		timer.Stop()
	}
}

// link is the way between a client and a server.
type link struct {
	client *client
	server *server

	mu     sync.Mutex
	extra  time.Duration // is added to the world's latency
	silent [2]time.Time  // by direction: until when nothing comes through
	late   time.Time     // until when some pieces take long
	broken time.Time     // when its connections last were
	stale  time.Time     // when the client last gave up a connection that was forgotten
	conns  map[*conn]bool
}

const (
	toServer = iota
	toClient
)

// delay is that of a piece, and how much later it comes when many come at once.
// It depends on what is sent and when, and not on which of two goroutines ran
// first or has which connection, so that a seed gives the same again.
func (l *link) delay(direction int, data []byte) (way, slack time.Duration) {
	w := l.client.w
	data = randomText.ReplaceAllFunc(data, func(id []byte) []byte { return []byte(w.history.whose(string(id))) })
	r := w.random(fmt.Sprintf("%s %s %d %s", l.client.name, l.server.name, direction, data), int(time.Since(w.began)))
	way = w.latency/2 + time.Duration(r.Int64N(int64(w.latency)))
	l.mu.Lock()
	way += l.extra
	late := time.Now().Before(l.late)
	l.mu.Unlock()
	if late && r.IntN(100) < 3 {
		way += 100*time.Millisecond + time.Duration(r.Int64N(int64(400*time.Millisecond)))
	}
	return way, time.Duration(r.Int64N(int64(20 * time.Millisecond)))
}

// randomText is what rand.Text returns: IDs, which differ from run to run.
var randomText = regexp.MustCompile("[A-Z2-7]{26}")

func (l *link) silentUntil(direction int) time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.silent[direction]
}

// silence holds back all that is on the way, and all that follows.
func (l *link) silence(direction int, until time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.silent[direction] = later(l.silent[direction], until)
}

// lateUntil makes a few pieces in a hundred take long.
func (l *link) lateUntil(t time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.late = later(l.late, t)
}

// breaks notes that connections are being broken.
func (l *link) breaks() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.broken = time.Now()
}

// calm is since when, or from when on, nothing is wrong between the two.
func (l *link) calm() time.Time {
	l.mu.Lock()
	t := later(later(l.silent[toServer], l.silent[toClient]), later(l.late, later(l.broken, l.client.w.began)))
	l.mu.Unlock()
	t = later(t, l.client.stoppedUntil())
	t = later(t, l.server.calm(t))
	if l.client.w.skewed.Load() { // who then meets too few servers cannot tell which clock is right
		t = later(t, l.client.began).Add(maxTTL)
	}
	return t
}

// staleUntil is until when the client had, or has, connections that are silent for
// ever: whoever uses one waits for the client's time-out.
func (l *link) staleUntil() time.Time {
	t := time.Time{}
	l.each(func(c *conn) {
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.forgotten && !c.closed {
			t = time.Now()
		}
	})
	l.mu.Lock()
	defer l.mu.Unlock()
	return later(t, l.stale)
}

// each calls f for the connections that stand.
func (l *link) each(f func(*conn)) {
	l.mu.Lock()
	var conns []*conn
	for c := range l.conns {
		conns = append(conns, c)
	}
	l.mu.Unlock()
	for _, c := range conns {
		f(c)
	}
}

// conn is a connection as the client sees it.
type conn struct {
	l       *link
	out, in *stream

	mu        sync.Mutex
	closed    bool
	forgotten bool // by somebody on the way
}

// dial connects at once: go-redis holds a mutex while it makes the connection of
// a subscription, and a goroutine that waits for a mutex stops the bubble's
// clock. For the same reason write answers HELLO.
func (l *link) dial() (net.Conn, error) {
	refused := &net.OpError{Op: "dial", Net: "tcp", Err: os.NewSyscallError("connect", syscall.ECONNREFUSED)}
	if l.client.isDead() {
		return nil, refused
	}
	end, err := l.server.accept()
	if err != nil {
		return nil, refused
	}
	c := &conn{l: l}
	l.mu.Lock()
	l.conns[c] = true
	l.mu.Unlock()
	c.out = newStream(func(data []byte) (way, slack time.Duration) {
		way, slack = l.delay(toServer, data)
		return max(0, time.Until(l.client.stoppedUntil())) + way, slack
	}, func() time.Time {
		return later(c.way(toServer), l.server.pausedUntil())
	})
	c.in = newStream(func(data []byte) (way, slack time.Duration) {
		return l.delay(toClient, data)
	}, func() time.Time {
		return later(c.way(toClient), l.client.stoppedUntil())
	})
	go func() { // what the client sends
		b := make([]byte, 64<<10)
		for {
			n, err := c.out.read(b, never)
			if err != nil {
				end.Close()
				return
			}
			l.server.now()
			if _, err := end.Write(b[:n]); err != nil {
				c.out.reset(syscall.ECONNRESET)
				return
			}
		}
	}()
	go func() { // what the server sends
		b := make([]byte, 64<<10)
		for {
			n, err := end.Read(b)
			if err != nil {
				_ = c.in.write(nil, true)
				l.mu.Lock()
				delete(l.conns, c)
				l.mu.Unlock()
				return
			}
			_ = c.in.write(b[:n], false)
		}
	}()
	return c, nil
}

func never() time.Time { return time.Time{} }

func (c *conn) way(direction int) time.Time {
	c.mu.Lock()
	forgotten := c.forgotten
	c.mu.Unlock()
	if forgotten {
		return time.Now().Add(24 * time.Hour)
	}
	return c.l.silentUntil(direction)
}

// forget makes the connection silent for ever; neither end hears of it.
func (c *conn) forget() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.forgotten = true
}

// cut resets the connection; what is on the way is gone.
func (c *conn) cut() {
	c.out.reset(syscall.ECONNRESET)
	c.in.reset(syscall.ECONNRESET)
}

func (c *conn) Read(b []byte) (int, error) {
	n, err := c.in.read(b, c.l.client.stoppedUntil)
	if err != nil && !errors.Is(err, io.EOF) {
		err = &net.OpError{Op: "read", Net: "tcp", Err: err}
	}
	return n, err
}

const hello = "*2\r\n$5\r\nhello\r\n"

func (c *conn) Write(b []byte) (int, error) {
	c.mu.Lock()
	closed := c.closed
	c.mu.Unlock()
	if closed {
		return 0, &net.OpError{Op: "write", Net: "tcp", Err: net.ErrClosed}
	}
	if len(b) >= len(hello) && string(b[4:len(hello)]) == hello[4:] {
		c.in.greet()
		return len(b), nil
	}
	if m := c.l.client.w.o.Mutant; m.Old != "" {
		b = bytes.ReplaceAll(b, []byte(m.Old), fmt.Appendf(nil, "%-*s", len(m.Old), m.New))
	}
	if err := c.out.write(b, false); err != nil {
		return 0, &net.OpError{Op: "write", Net: "tcp", Err: err}
	}
	return len(b), nil
}

// greet answers HELLO as a server does that does not know it.
func (s *stream) greet() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pieces = append(s.pieces, piece{data: []byte("-ERR unknown command 'HELLO'\r\n"), at: time.Now(), near: true})
	s.happened()
}

// Close lets what was written arrive.
func (c *conn) Close() error {
	c.mu.Lock()
	closed, forgotten := c.closed, c.forgotten
	c.closed = true
	c.mu.Unlock() // the streams ask for c.way
	if closed {
		return net.ErrClosed
	}
	if forgotten {
		c.l.mu.Lock()
		c.l.stale = time.Now()
		c.l.mu.Unlock()
	}
	_ = c.out.write(nil, true)
	c.in.reset(net.ErrClosed)
	return nil
}

func (c *conn) SetDeadline(t time.Time) error      { return c.SetReadDeadline(t) }
func (c *conn) SetReadDeadline(t time.Time) error  { c.in.setDeadline(t); return nil }
func (c *conn) SetWriteDeadline(_ time.Time) error { return nil } // writing never blocks
func (c *conn) LocalAddr() net.Addr                { return &net.TCPAddr{IP: net.IPv4(10, 0, 1, 1), Port: 1} }
func (c *conn) RemoteAddr() net.Addr               { return c.l.server.addr }

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}
