// Package hangup recognizes the errors of a connection that its peer has closed.
package hangup

import (
	"errors"
	"io"
	"net"
	"os"
	"slices"
)

// transfers are the operations and system calls that read or write. Their error numbers differ on Windows.
var transfers = []string{"read", "write", "wsarecv", "wsasend"}

// Is reports whether err says that the peer has closed or reset a connection. Servers and
// proxies do that to idle connections, so a new connection may well work.
func Is(err error) bool {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return true
	}
	if op, ok := errors.AsType[*net.OpError](err); ok {
		return slices.Contains(transfers, op.Op) && !op.Timeout() && !errors.Is(err, net.ErrClosed)
	}
	call, ok := errors.AsType[*os.SyscallError](err) // go-redis drops the OpError of a failed login
	return ok && slices.Contains(transfers, call.Syscall) && !call.Timeout()
}
