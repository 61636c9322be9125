// Package hangup recognizes the errors of a connection that its peer has closed.
package hangup

import (
	"errors"
	"io"
	"net"
)

// Is reports whether err says that the peer has closed or reset a connection. Servers and
// proxies do that to idle connections, so a new connection may well work.
func Is(err error) bool {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return true
	}
	op, ok := errors.AsType[*net.OpError](err) // the system's error numbers differ on Windows
	if !ok || op.Timeout() || errors.Is(err, net.ErrClosed) {
		return false
	}
	return op.Op == "read" || op.Op == "write"
}
