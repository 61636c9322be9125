package dialer

import (
	"context"
	"net"
	"slices"
	"time"
)

const (
	// minHedgeDelay is the least time for which a new connection must be silent before another is opened.
	minHedgeDelay = 750 * time.Millisecond
	// hedgePoll is how often Hedge looks at its attempts after that time.
	hedgePoll = 50 * time.Millisecond
	// hedgeFor limits how long a silent server gets further attempts. Each waits in the queue of a
	// frozen server, and MySQL blocks a host after 100 interrupted handshakes.
	hedgeFor = 30 * time.Second
	// slowFor is how long a late first answer lengthens the delay.
	slowFor = time.Minute
)

// Hedge calls connect, which makes a connection through d with the ctx that it gets. A connection
// that is opened during an outage may stay silent for ever, so Hedge calls connect again, concurrently,
// while the server has answered no attempt. It returns the first connection, or the first error
// that leaves no answered attempt. Then it cancels the others, and passes their connections to discard.
//
// A slow server gets no further work: Hedge gives up no attempt for a newer one, and begins none
// while an older connection to the server is answered, or sooner than the server is known to answer.
func (d *Dialer) Hedge[T any](ctx context.Context, connect func(context.Context) (T, error), discard func(T)) (T, error) {
	type result struct {
		attempt *attempt
		conn    T
		err     error
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	results := make(chan result)
	returned := make(chan struct{})
	defer close(returned)
	var pending []*attempt
	begin := func() {
		a := new(attempt)
		pending = append(pending, a)
		go func() {
			conn, err := connect(context.WithValue(ctx, attemptKey{}, a))
			select {
			case results <- result{a, conn, err}:
			case <-returned:
				if err == nil {
					discard(conn)
				}
			}
		}()
	}
	begin()
	for poll := time.NewTimer(minHedgeDelay); ; {
		select {
		case r := <-results:
			pending = slices.DeleteFunc(pending, func(a *attempt) bool { return a == r.attempt })
			if r.err == nil || !d.anyAnswered(pending) {
				return r.conn, r.err
			}
		case <-poll.C:
			if ctx.Err() == nil && d.mayHedge(pending) {
				begin()
			}
			poll.Reset(hedgePoll)
		}
	}
}

// ForAttempt returns a dial function that belongs to the attempt of [Dialer.Hedge] that got ctx.
// It is for a client that dials with a context of its own.
func (d *Dialer) ForAttempt(ctx context.Context) DialFunc {
	a := ctx.Value(attemptKey{})
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		return d.Dial(context.WithValue(ctx, attemptKey{}, a), network, addr)
	}
}

// Track returns a ctx for one attempt to connect through d, and a function that says when the server
// last sent something on the attempt's latest connection, or zero.
func (d *Dialer) Track(ctx context.Context) (_ context.Context, heardAt func() time.Time) {
	a := new(attempt)
	return context.WithValue(ctx, attemptKey{}, a), func() time.Time {
		d.mu.Lock()
		defer d.mu.Unlock()
		if a.conn == nil {
			return time.Time{}
		}
		return a.conn.heardAt()
	}
}

type attemptKey struct{}

// attempt is one attempt to connect: see Hedge and Track. Dialer.mu guards it.
type attempt struct {
	conn *conn // the last that it has dialed, or nil
}

func (a *attempt) isAnswered() bool { return a.conn != nil && a.conn.heard.Load() != 0 }

// greeting is what a Dialer knows about a server's first answers on new connections.
type greeting struct {
	fastest, last time.Duration // from the start of the dial
	lastAt        time.Time
	hedgingSince  time.Time // zero if there was an answer after the last further attempt
}

func (g greeting) hedgeDelay() time.Duration {
	if time.Since(g.lastAt) < slowFor {
		return max(minHedgeDelay, 2*g.last)
	}
	return max(minHedgeDelay, 2*g.fastest)
}

// assign makes c the connection of the attempt in ctx, if there is one.
func (d *Dialer) assign(ctx context.Context, c *conn) {
	if a, ok := ctx.Value(attemptKey{}).(*attempt); ok {
		d.mu.Lock()
		defer d.mu.Unlock()
		a.conn = c
	}
}

// noteRead records that the server has sent something.
func (c *conn) noteRead() {
	took := max(time.Since(c.dialed), 1)
	if c.heard.Swap(int64(took)) != 0 {
		return
	}
	d := c.dialer
	d.mu.Lock()
	defer d.mu.Unlock()
	g := greeting{fastest: took, last: took, lastAt: time.Now()}
	if known, ok := d.greetings[c.name]; ok {
		g.fastest = min(known.fastest, took)
	}
	d.greetings[c.name] = g
}

func (d *Dialer) anyAnswered(attempts []*attempt) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.ContainsFunc(attempts, (*attempt).isAnswered)
}

// mayHedge reports whether it is time for a further attempt. If so, it puts the silent address last.
func (d *Dialer) mayHedge(attempts []*attempt) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	latest := attempts[len(attempts)-1].conn
	if latest == nil || slices.ContainsFunc(attempts, (*attempt).isAnswered) {
		return false
	}
	g, known := d.greetings[latest.name]
	if !known || time.Since(latest.dialed) < g.hedgeDelay() || d.olderIsAnswered(latest) {
		return false
	}
	if g.hedgingSince.IsZero() {
		g.hedgingSince = time.Now()
		d.greetings[latest.name] = g
	}
	if time.Since(g.hedgingSince) > hedgeFor {
		return false
	}
	latest.host.avoid(latest.addr)
	return true
}

// olderIsAnswered reports whether the server has sent something on an older connection since silent
// was dialed. d.mu is held.
func (d *Dialer) olderIsAnswered(silent *conn) bool {
	for c := range d.conns {
		sameServer := c.name == silent.name && c.addr == silent.addr
		if sameServer && c.dialed.Before(silent.dialed) && c.heardAt().After(silent.dialed) {
			return true
		}
	}
	return false
}
