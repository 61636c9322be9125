package urls

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/config"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// serve returns the address of a server that calls answer for each connection, and then waits for
// the client to hang up.
func serve(t *testing.T, answer func(net.Conn)) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	expect.OK(t, err)
	var serving sync.WaitGroup
	t.Cleanup(func() {
		_ = listener.Close()
		serving.Wait()
	})
	serving.Go(func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			serving.Go(func() {
				defer conn.Close()
				_ = conn.SetDeadline(time.Now().Add(10 * time.Second))
				answer(conn)
				_, _ = io.Copy(io.Discard, conn)
			})
		}
	})
	return listener.Addr().String()
}

// wantStart wants an entry with start_if_down to start, and its calls to report an outage with a text.
func wantStart(t *testing.T, url, want string) {
	t.Helper()
	entry := config.Entry{URL: config.Secret(url), Purpose: config.Efficiency, StartIfDown: true}
	set, err := config.Config{Lockers: map[string]config.Entry{"cache": entry}}.Open(expect.Context(t))
	if err != nil {
		t.Errorf("%s: %v", url, err)
		return
	}
	defer set.Close()
	l, err := set.Locker("cache")
	expect.OK(t, err)
	expect.Within(t, 20*time.Second, url+" reports "+want, func() bool {
		_, err = l.TryAcquire(expect.Context(t), "n")
		return err != nil && strings.Contains(err.Error(), want)
	})
	if !errors.Is(err, lock.ErrUnavailable) || errors.Is(err, lock.ErrRefused) {
		t.Errorf("%s: got %v, want only ErrUnavailable", url, err)
	}
}

func TestOpen_CertificateIsUntrusted_IsRefusedUnlessItStartsIfDown(t *testing.T) {
	t.Parallel()
	selfSigned := httptest.NewTLSServer(nil)
	selfSigned.Close()
	addr := serve(t, func(conn net.Conn) {
		_ = tls.Server(conn, &tls.Config{Certificates: selfSigned.TLS.Certificates}).HandshakeContext(t.Context())
	})
	const postgres = "u@ADDR/db?sslmode=verify-full&sslnegotiation=direct"
	for _, url := range []string{"rediss://ADDR", "redlocks://ADDR", "etcds://ADDR", "zookeepers://ADDR", "postgres://" + postgres, "postgres+table://" + postgres} {
		url = strings.Replace(url, "ADDR", addr, 1)
		wantRefusal(t, url, "failed to verify certificate")
		wantStart(t, url, "failed to verify certificate")
	}
}

func TestOpen_FailoverIsUnderWay_FailsUnlessItStartsIfDown(t *testing.T) {
	t.Parallel()
	standby := testserver.NeedPostgres(t, testserver.PostgresOptions{StandbyOf: testserver.NeedPostgres(t, testserver.PostgresOptions{Own: true})})
	redis := testserver.NeedRedisSentinels(t, 1, 1)
	for url, want := range map[string]string{
		"postgres://postgres@" + standby.Addr() + "/postgres":       "standby",
		"postgres+table://postgres@" + standby.Addr() + "/postgres": "replica",
		"redlock://" + redis.Replicas[0].Addr():                     "replica",
		"redis://" + redis.Addrs()[0] + "?sentinel=removed":         "no master",
	} {
		wantOpen(t, url, want)
		wantStart(t, url, want)
	}
}

// These servers answer without reading the request.
func TestOpen_PostgresRejectsTheConnection_IsAnOutage(t *testing.T) {
	t.Parallel()
	const (
		rejected = "out of connections, processes or memory"
		fields   = "SFATAL\x00C53300\x00MSorry, too many clients already\x00\x00"
	)
	cannotFork := "Ecould not fork new process for connection: Resource temporarily unavailable\n\x00"
	fullPooler := "E\x00\x00\x00" + string(rune(4+len(fields))) + fields
	for answer, withoutTLS := range map[string]string{cannotFork: rejected, fullPooler: "too many clients"} {
		addr := serve(t, func(conn net.Conn) { _, _ = io.WriteString(conn, answer) })
		for query, want := range map[string]string{
			"sslmode=require":                       rejected,
			"sslmode=require&sslnegotiation=direct": rejected,
			"sslmode=prefer":                        withoutTLS,
			"sslmode=disable":                       withoutTLS,
		} {
			for _, scheme := range []string{"postgres", "postgres+table"} {
				url := scheme + "://u@" + addr + "/db?" + query
				_, err := lock.Open(expect.Context(t), url)
				if !errors.Is(err, lock.ErrUnavailable) || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "refused TLS") {
					t.Errorf("%s: got %v, want ErrUnavailable with %q", url, err, want)
				}
			}
		}
	}
}
