package redisconn

import (
	"bytes"
	"context"
	"errors"
	"net"
	"os"
	"sync/atomic"
	"time"

	"github.com/interlock-go/lock/internal/base/clock"
)

const (
	// ctxPoll is how often a request that waits for its reply checks whether ctx has ended. A callback
	// for each request would nearly double the allocations, and a goroutine would cost 5 % at 1 ms.
	ctxPoll = 25 * time.Millisecond
	// directWrite is the size of a request that fits into an empty send buffer of the kernel.
	directWrite = 4 << 10
	// directWriteTimeout only guards against a connection that blocks all the same.
	directWriteTimeout = 3 * time.Second
)

// socket is a connection as one go-redis client sees it. Read returns when the ctx of the current
// request ends. go-redis then closes the socket, but the connection below stays intact: the request
// is still written to its end, and drain reads the replies that are owed.
type socket struct {
	net.Conn
	ctx      context.Context
	deadline time.Time   // the read deadline that go-redis has set
	closed   atomic.Bool // go-redis closes it after a network error and after READONLY
	kernel   bool        // Conn has a send buffer

	unsent            []byte // Read sends it
	requests, replies respCounter
	late              bool  // Read has given up
	offline           bool  // see conn.resume
	answered          bool  // a part of the reply to the current request has come
	patient           bool  // deadline does not apply: see withPatience
	repeatable        bool  // see Request.Repeatable
	rejection         error // the server is full, and has said so in place of its first reply

	silence *silence
}

// silence is what the Pool knows about a request while it is under way.
type silence struct {
	since atomic.Int64 // by clock.Mono: when a request was sent of whose reply nothing has come; or 0
	dead  atomic.Bool  // a newer connection works
}

func (s *silence) begin() { s.since.Store(int64(max(clock.Mono(), 1))) }

func (s *silence) length() time.Duration {
	since := time.Duration(s.since.Load())
	if since == 0 {
		return 0
	}
	return clock.Mono() - since
}

func newSocket(ctx context.Context, raw net.Conn, silence *silence) *socket {
	s := &socket{Conn: raw, ctx: ctx, silence: silence}
	switch raw.LocalAddr().(type) {
	case *net.TCPAddr, *net.UnixAddr:
		s.kernel = true
	}
	return s
}

func (s *socket) Write(p []byte) (int, error) {
	if s.closed.Load() || s.late {
		return 0, net.ErrClosed
	}
	s.unsent = append(s.unsent, p...)
	return len(p), nil
}

// flush sends what was written. A write that may block runs in the background, because one that is
// cut short leaves half a request, and breaks TLS for good. All earlier requests were answered, so
// the send buffer is empty.
func (s *socket) flush() error {
	data := s.unsent
	s.requests.scan(data)
	s.silence.dead.Store(false)
	s.silence.begin()
	if s.kernel && len(data) <= directWrite {
		s.unsent = data[:0]
		if err := s.Conn.SetWriteDeadline(time.Now().Add(directWriteTimeout)); err != nil {
			return err
		}
		_, err := s.Conn.Write(data)
		return err
	}
	s.unsent = nil
	if err := s.Conn.SetWriteDeadline(time.Time{}); err != nil {
		return err
	}
	go func() {
		if _, err := s.Conn.Write(data); err != nil {
			_ = s.Conn.Close() // the reader reports it
		}
	}()
	return nil
}

func (s *socket) Read(p []byte) (int, error) {
	if s.offline {
		return s.answerOffline(p), nil
	}
	if len(s.unsent) > 0 {
		if err := s.flush(); err != nil {
			return 0, err
		}
	}
	for {
		next := time.Now().Add(ctxPoll)
		last := !s.patient && !s.deadline.IsZero() && s.deadline.Before(next)
		if last {
			next = s.deadline
		}
		if err := s.Conn.SetReadDeadline(next); err != nil {
			return 0, err
		}
		n, err := s.Conn.Read(p)
		s.received(p[:n])
		givesUp := s.repeatable && !s.answered && s.silence.dead.Load()
		switch {
		case !errors.Is(err, os.ErrDeadlineExceeded):
			return n, err
		case n > 0:
			return n, nil
		case last || givesUp || s.ctx.Err() != nil:
			s.late = true
			return 0, err
		}
	}
}

// received notes data from the server.
func (s *socket) received(data []byte) {
	if len(data) == 0 {
		return
	}
	if s.replies.messages == 0 && bytes.HasPrefix(data, []byte("-"+maxClientsReply)) {
		s.rejection = errMaxClients
	}
	s.replies.scan(data)
	s.answered = true
	s.silence.since.Store(0)
}

// answerOffline answers like a server that predates HELLO.
func (s *socket) answerOffline(p []byte) int {
	reply := "+OK\r\n"
	if bytes.Contains(s.unsent, []byte("hello")) {
		reply = "-ERR\r\n"
	}
	s.unsent = nil
	return copy(p, reply)
}

// drain discards the replies that are owed, until the connection is closed. It reports whether the
// next reply surely belongs to the next request.
func (s *socket) drain() bool {
	err := s.Conn.SetReadDeadline(time.Time{})
	buffer := make([]byte, 4<<10)
	for err == nil && s.replies.messages < s.requests.messages && !s.replies.invalid {
		if s.silence.length() == 0 {
			s.silence.begin()
		}
		var n int
		n, err = s.Conn.Read(buffer)
		s.received(buffer[:n])
	}
	return err == nil && s.replies.messages == s.requests.messages && s.requests.isWhole() && s.replies.isWhole()
}

func (s *socket) SetDeadline(t time.Time) error     { s.deadline = t; return nil }
func (s *socket) SetReadDeadline(t time.Time) error { s.deadline = t; return nil }
func (s *socket) SetWriteDeadline(time.Time) error  { return nil }
func (s *socket) Close() error                      { s.closed.Store(true); return nil }

// dial is the Dialer of the socket's client.
func (s *socket) dial(context.Context, string, string) (net.Conn, error) { return s, nil }
