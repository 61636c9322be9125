package dialer

import (
	"context"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
)

// echoServer answers each byte after a delay. Connections that are open during an outage stay silent.
type echoServer struct {
	*Dialer
	delay    atomic.Int64
	deadTill atomic.Pointer[time.Time]
	dials    atomic.Int32
}

func newEchoServer(t *testing.T) *echoServer {
	s := new(echoServer)
	s.deadTill.Store(new(time.Time))
	s.Dialer = New(Config{Dial: func(context.Context, string, string) (net.Conn, error) {
		s.dials.Add(1)
		client, server := net.Pipe()
		go s.serve(t.Context(), server, time.Now())
		return client, nil
	}})
	t.Cleanup(s.Close)
	return s
}

func (s *echoServer) serve(ctx context.Context, c net.Conn, opened time.Time) {
	context.AfterFunc(ctx, func() { c.Close() })
	for b := make([]byte, 1); ; {
		if _, err := c.Read(b); err != nil {
			return
		}
		if opened.Before(*s.deadTill.Load()) {
			continue
		}
		select {
		case <-time.After(time.Duration(s.delay.Load())):
			_, _ = c.Write(b)
		case <-ctx.Done():
		}
	}
}

func echo(c net.Conn) error {
	if _, err := c.Write([]byte{1}); err != nil {
		return err
	}
	_, err := io.ReadFull(c, make([]byte, 1))
	return err
}

// login takes three round trips, and times out after a minute.
func (s *echoServer) login(ctx context.Context) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	c, err := s.Dial(ctx, "tcp", "127.0.0.1:1")
	if err != nil {
		return nil, err
	}
	defer context.AfterFunc(ctx, func() { c.Close() })()
	for range 3 {
		if err := echo(c); err != nil {
			return nil, err
		}
	}
	return c, nil
}

// connect returns a connection, and how many were dialed for it.
func (s *echoServer) connect(t *testing.T) (net.Conn, int32) {
	before := s.dials.Load()
	c, err := s.Hedge(t.Context(), s.login, closeConn)
	expect.OK(t, err)
	return c, s.dials.Load() - before
}

func (s *echoServer) probe(ctx context.Context, _ string) error {
	c, err := s.login(ctx)
	if err == nil {
		closeConn(c)
	}
	return err
}

func TestHedge_Outage_ConnectsWithinASecondOfItsEnd(t *testing.T) {
	for outage := 100 * time.Millisecond; outage < hedgeFor; outage += 1700 * time.Millisecond {
		virtualtime.Test(t, func(t *testing.T) {
			s := newEchoServer(t)
			s.connect(t)
			end := time.Now().Add(outage)
			s.deadTill.Store(&end)
			if s.connect(t); time.Since(end) > time.Second {
				t.Errorf("connected %v after an outage of %v", time.Since(end), outage)
			}
		})
	}
}

func TestHedge_LongOutage_StopsDialing(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		s := newEchoServer(t)
		s.connect(t)
		s.deadTill.Store(new(time.Now().Add(time.Hour)))
		if _, err := s.Hedge(t.Context(), s.login, closeConn); err == nil || s.dials.Load() > 3+int32(hedgeFor/minHedgeDelay) {
			t.Errorf("got %v after %d dials", err, s.dials.Load())
		}
	})
}

func TestHedge_SlowServer_GetsOneLogin(t *testing.T) {
	const slow = 3 * time.Second
	for name, prepare := range map[string]func(*testing.T, *echoServer){
		"the first connection": func(*testing.T, *echoServer) {},
		"each answer is timely": func(t *testing.T, s *echoServer) {
			s.connect(t)
			s.delay.Store(int64(minHedgeDelay * 2 / 3))
		},
		"it was slow lately": func(t *testing.T, s *echoServer) {
			s.connect(t)
			s.delay.Store(int64(slow))
			s.connect(t)
		},
		"an older connection is answered": func(t *testing.T, s *echoServer) {
			older, _ := s.connect(t)
			s.delay.Store(int64(minHedgeDelay / 2))
			go echo(older)
			time.Sleep(time.Millisecond)
			s.delay.Store(int64(slow))
		},
	} {
		virtualtime.Test(t, func(t *testing.T) {
			s := newEchoServer(t)
			prepare(t, s)
			s.delay.CompareAndSwap(0, int64(slow))
			if _, dials := s.connect(t); dials != 1 {
				t.Errorf("%s: %d dials", name, dials)
			}
		})
	}
}

func TestCloseDead_Outage_EndsTheRequestWithinASecondOfItsEnd(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		s := newEchoServer(t)
		c, _ := s.connect(t)
		end := time.Now().Add(14 * time.Second)
		s.deadTill.Store(&end)
		time.AfterFunc(time.Second, func() { s.CloseDead(s.probe) })
		expect.OK(t, c.SetDeadline(end.Add(time.Minute)))
		if err := echo(c); err == nil || time.Since(end).Abs() > time.Second {
			t.Errorf("got %v, %v after the outage", err, time.Since(end))
		}
	})
}

func TestCloseDead_SlowServer_KeepsTheConnection(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		s := newEchoServer(t)
		c, _ := s.connect(t)
		s.delay.Store(int64(1200 * time.Millisecond))
		time.AfterFunc(time.Second, func() { s.CloseDead(s.probe) })
		for range 10 {
			expect.OK(t, echo(c))
		}
	})
}

func TestCloseUnused_KeepsTheLastUsed(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		s := newEchoServer(t)
		go s.CloseUnused(time.Second)
		last, _ := s.connect(t)
		other, _ := s.connect(t)
		time.Sleep(time.Millisecond)
		expect.OK(t, echo(last))
		time.Sleep(time.Minute)
		expect.OK(t, echo(last))
		if echo(other) == nil {
			t.Error("the unused connection is open")
		}
	})
}
