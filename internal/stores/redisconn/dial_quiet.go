package redisconn

import (
	"context"
	"net"
	"time"

	"github.com/interlock-go/lock/internal/storekit/dialer"
)

// quietDial is for a client that dials by itself. go-redis writes the error of a dial to standard
// error, but not that of a request. So a failed dial becomes a connection whose first request fails.
func quietDial(dial dialer.DialFunc) dialer.DialFunc {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := dial(ctx, network, addr)
		if err != nil {
			return failedConn{&connectError{err}}, nil //nolint:nilerr // go-redis removes one wrapper from an error of its login
		}
		return conn, nil
	}
}

// failedConn is the result of a failed dial.
type failedConn struct{ err error }

func (c failedConn) Read([]byte) (int, error)       { return 0, c.err }
func (c failedConn) Write([]byte) (int, error)      { return 0, c.err }
func (failedConn) Close() error                     { return nil }
func (failedConn) LocalAddr() net.Addr              { return new(net.TCPAddr) }
func (failedConn) RemoteAddr() net.Addr             { return new(net.TCPAddr) }
func (failedConn) SetDeadline(time.Time) error      { return nil }
func (failedConn) SetReadDeadline(time.Time) error  { return nil }
func (failedConn) SetWriteDeadline(time.Time) error { return nil }
