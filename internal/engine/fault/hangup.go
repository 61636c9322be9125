package fault

import (
	"errors"
	"io"
	"net"
)

// IsHangUp reports whether err says that the peer has closed or reset a connection. Servers and
// proxies do that to idle connections, so a new connection may well work.
func IsHangUp(err error) bool {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return true
	}
	op, ok := errors.AsType[*net.OpError](err) // the system's error numbers differ on Windows
	if !ok || op.Timeout() || errors.Is(err, net.ErrClosed) {
		return false
	}
	return op.Op == "read" || op.Op == "write"
}
