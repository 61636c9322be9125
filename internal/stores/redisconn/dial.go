package redisconn

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/interlock-go/lock/internal/base/hangup"
	"github.com/interlock-go/lock/internal/storekit/dialer"
)

// OpenDialer makes the Dialer for all clients of a, which the caller closes after them. timeout
// is the default for a dial, without its DNS lookup.
func (a *Access) OpenDialer(timeout time.Duration) *dialer.Dialer { return a.openDialer(timeout, nil) }

func (a *Access) openDialer(timeout time.Duration, probe func(context.Context, string) error) *dialer.Dialer {
	a.dialer = dialer.New(dialer.Config{Timeout: cmp.Or(max(a.tuning.DialTimeout, 0), timeout), Probe: probe})
	return a.dialer
}

// dial connects, with TLS if the URL has it. timeout is that of the handshake.
func (a *Access) dial(ctx context.Context, network, addr string, timeout time.Duration) (net.Conn, error) {
	if a.Unix {
		network = "unix"
	}
	if a.TLS == nil {
		return a.dialer.Dial(ctx, network, addr)
	}
	host, _, _ := net.SplitHostPort(addr)
	conn, err := a.dialTLS(ctx, network, addr, cmp.Or(a.TLS.ServerName, host), timeout)
	if a.isLearned(addr) {
		for _, host := range a.hosts {
			if _, misnamed := errors.AsType[x509.HostnameError](err); !misnamed {
				break
			}
			if c, e := a.dialTLS(ctx, network, addr, host, timeout); e == nil {
				conn = c
				err = nil
			}
		}
	}
	switch {
	case err == nil, dialer.IsDialError(err), speaksTLS(err):
		return conn, err
	case hangup.Is(err):
		return nil, &closedAtOnceError{err}
	}
	return nil, fmt.Errorf("TLS handshake: %w", err)
}

// closedAtOnceError is a TLS handshake that the server has ended without a word. A full server cannot
// send its reason, and one without TLS would not hang up. The text omits the cause, for which
// package connhint would blame the port.
type closedAtOnceError struct{ cause error }

func (e *closedAtOnceError) Unwrap() error { return e.cause }

func (*closedAtOnceError) Error() string {
	return "the server closes new connections at once, as it does at its limit of connections (max number of clients): " +
		"unless it is down behind a proxy, " + raiseMaxClients
}
