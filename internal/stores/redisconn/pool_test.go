package redisconn

import (
	"bufio"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"math/big"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
)

// echoServer answers each command with its last word. Its connections have no buffer, so a stall
// blocks writes too.
type echoServer struct {
	tls       *tls.Config
	full      atomic.Bool
	stalled   atomic.Int64 // until when, in Unix nanoseconds
	accepted  atomic.Int32
	forgotten atomic.Int32 // so many of the first connections get no more answers
	echoes    atomic.Int32
	logins    atomic.Int32
}

const echoRTT = 20 * time.Millisecond

func newEchoPool(t *testing.T, size int, secure bool) (*echoServer, *Pool) {
	s := new(echoServer)
	if secure {
		public, key, err := ed25519.GenerateKey(nil)
		expect.OK(t, err)
		about := &x509.Certificate{SerialNumber: big.NewInt(1)}
		der, err := x509.CreateCertificate(rand.Reader, about, about, public, key)
		expect.OK(t, err)
		s.tls = &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}}, InsecureSkipVerify: true}
	}
	client := goredis.NewClient(&goredis.Options{Addr: "127.0.0.1:1", Dialer: s.dial, Password: "pw", PoolSize: size, ReadTimeout: 3 * time.Second})
	p := NewPool(client, false)
	t.Cleanup(func() {
		expect.OK(t, errors.Join(p.Close(), client.Close()))
		time.Sleep(time.Minute) // for the server to end
	})
	expect.OK(t, echo(t, p.Send, time.Second, "first"))
	return s, p
}

func (s *echoServer) stall(d time.Duration) { s.stalled.Store(time.Now().Add(d).UnixNano()) }

func (s *echoServer) dial(context.Context, string, string) (net.Conn, error) {
	if s.full.Load() {
		return nil, errors.New("connection refused")
	}
	client, server := net.Pipe()
	if s.tls != nil {
		client, server = tls.Client(client, s.tls), tls.Server(server, s.tls)
	}
	go s.serve(server, s.accepted.Add(1))
	return client, nil
}

func (s *echoServer) serve(conn net.Conn, number int32) {
	defer conn.Close()
	for in := bufio.NewReader(conn); ; {
		var count, size int
		var words []string
		delay := echoRTT
		if in.Buffered() > 0 { // a pipeline
			delay = 0
		}
		if _, err := fmt.Fscanf(in, "*%d\n", &count); err != nil {
			return
		}
		time.Sleep(max(delay, time.Until(time.Unix(0, s.stalled.Load()))))
		for range count {
			fmt.Fscanf(in, "$%d\n", &size)
			word := make([]byte, size+2)
			io.ReadFull(in, word)
			words = append(words, string(word[:size]))
		}
		reply := fmt.Sprintf("$%d\r\n%s\r\n", size, words[count-1])
		switch words[0] {
		case "hello":
			reply = "-ERR unknown command\r\n"
		case "auth":
			s.logins.Add(1)
		case "echo":
			s.echoes.Add(1)
		}
		if number > s.forgotten.Load() {
			io.WriteString(conn, reply)
		}
	}
}

// echo sends words in one pipeline, and fails the test if a reply is that of another request.
func echo(t *testing.T, send func(context.Context, ...*Request), timeout time.Duration, words ...string) error {
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	var requests []*Request
	for _, word := range words {
		requests = append(requests, new(Command("echo", word)))
	}
	began := time.Now()
	send(ctx, requests...)
	if took := time.Since(began); took > timeout+ctxPoll {
		t.Errorf("a call with %v took %v", timeout, took)
	}
	for i, r := range requests {
		if r.Err() != nil {
			return r.Err()
		}
		if r.Val() != words[i] {
			t.Errorf("%.20q got the reply %.20q", words[i], r.Val())
		}
	}
	return nil
}

func TestSend_StallAndNoNewConnections_KeepsTheConnection(t *testing.T) {
	for _, c := range []struct {
		stall, timeout time.Duration
		size           int
		secure         bool
	}{
		{150 * time.Millisecond, 50 * time.Millisecond, 1, false},
		{12 * time.Second, 50 * time.Millisecond, 1, true},
		{12 * time.Second, 5 * time.Second, 1, false}, // the read timeout comes first
		{20 * time.Second, 50 * time.Millisecond, 100_000, true},
	} {
		t.Run(fmt.Sprint(c.stall, c.timeout, c.size), func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				s, p := newEchoPool(t, 4, c.secure)
				s.full.Store(true)
				s.stall(c.stall)
				end := time.Now().Add(c.stall)
				for time.Until(end) > c.timeout+ctxPoll {
					if echo(t, p.Send, c.timeout, strings.Repeat("x", c.size), "late") == nil {
						t.Fatal("a stalled server has answered")
					}
					time.Sleep(c.timeout)
				}
				time.Sleep(time.Until(end))
				expect.OK(t, echo(t, p.Renew, 3*echoRTT, "renewal"))
				if echoes, logins := s.echoes.Load(), s.logins.Load(); echoes != 4 || logins != 1 {
					t.Errorf("the server got %d requests and %d logins, want 4 and 1", echoes, logins)
				}
			})
		})
	}
}

func TestRenew_ImpatientCallersShareTheLastConnection_GoesFirst(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		s, p := newEchoPool(t, 16, false)
		s.full.Store(true)
		var callers sync.WaitGroup
		defer callers.Wait()
		for i := range 10 {
			callers.Go(func() {
				for k := range 20 {
					_ = echo(t, p.Send, 150*time.Millisecond, fmt.Sprint(i, k))
				}
			})
		}
		for range 10 {
			time.Sleep(105 * time.Millisecond)
			expect.OK(t, echo(t, p.Renew, 2*echoRTT+time.Millisecond, "renewal"))
		}
	})
}

func TestSend_ConnectionIsSilentForGood_NextRequestGetsANewOne(t *testing.T) {
	for _, size := range []int{1, 4} {
		virtualtime.Test(t, func(t *testing.T) {
			s, p := newEchoPool(t, size, false)
			for range 6 {
				s.forgotten.Store(s.accepted.Load())
				if echo(t, p.Send, 50*time.Millisecond, "lost") == nil {
					t.Fatal("a silent connection has answered")
				}
				began := time.Now()
				expect.OK(t, echo(t, p.Send, time.Second, "next"))
				if took := time.Since(began); took > 4*echoRTT { // HELLO, AUTH, the checks and the request
					t.Errorf("the next request took %v", took)
				}
			}
		})
	}
}
