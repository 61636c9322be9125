package redisconn

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"slices"
	"syscall"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock/internal/storekit/dialer"
)

// unchecked makes go-redis skip its check for a closed connection.
type unchecked struct{ syscall.RawConn }

func (unchecked) Read(func(uintptr) bool) error { return nil }

// secure is a connection with TLS whose socket can be checked. Otherwise the first request
// after the server has closed it would fail.
type secure struct {
	*tls.Conn
	raw   syscall.Conn
	heard bool // an answer came; before, what waits in the socket may be a part of the handshake
}

// checked makes a new connection with TLS a secure one.
func checked(conn net.Conn, err error) (net.Conn, error) {
	if t, ok := conn.(*tls.Conn); ok && err == nil {
		if raw, ok := t.NetConn().(syscall.Conn); ok {
			return &secure{Conn: t, raw: raw}, nil
		}
	}
	return conn, err
}

func (s *secure) Read(p []byte) (int, error) {
	n, err := s.Conn.Read(p)
	s.heard = s.heard || n > 0
	return n, err
}

func (s *secure) SyscallConn() (syscall.RawConn, error) {
	if !s.heard {
		return unchecked{}, nil
	}
	return s.raw.SyscallConn()
}

// tlsError is a failed handshake on raw, which is closed.
type tlsError struct {
	error
	raw net.Conn
}

func (e *tlsError) Unwrap() error { return e.error }

func (a *Access) dialTLS(ctx context.Context, network, addr, serverName string, timeout time.Duration) (net.Conn, error) {
	raw, err := a.dialer.Dial(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	if isPatient(ctx) {
		timeout = connectTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	config := a.TLS.Clone()
	config.ServerName = serverName
	conn := tls.Client(raw, config)
	if err := conn.HandshakeContext(ctx); err != nil {
		dialer.Avoid(raw)
		raw.Close()
		return nil, &tlsError{err, raw}
	}
	return conn, nil
}

// isLearned reports whether an address is an IP address that Sentinels or a Cluster told, not
// the URL. Few certificates have those, so one for a host of the URL is as good: it is what the
// user trusts.
func (a *Access) isLearned(addr string) bool {
	host, _, _ := net.SplitHostPort(addr)
	return net.ParseIP(host) != nil && !slices.Contains(a.hosts, host)
}

func speaksTLS(err error) bool {
	var certificate *tls.CertificateVerificationError
	var alert tls.AlertError
	return errors.As(err, &certificate) || errors.As(err, &alert)
}

// TLSConfig returns the TLSConfig in the options of a user's client, or nil.
func TLSConfig(client goredis.UniversalClient) *tls.Config {
	switch c := Unwrap(client).(type) {
	case *goredis.Client:
		return c.Options().TLSConfig
	case *goredis.ClusterClient:
		return c.Options().TLSConfig
	}
	return nil
}
