package ports

import (
	"net"
	"syscall"
)

// stopListening applies to all copies of the socket.
func stopListening(l net.Listener) {
	if socket, err := l.(syscall.Conn).SyscallConn(); err == nil {
		_ = socket.Control(func(fd uintptr) { _ = syscall.Shutdown(int(fd), syscall.SHUT_RDWR) })
	}
}
