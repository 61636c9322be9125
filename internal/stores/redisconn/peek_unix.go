//go:build unix

package redisconn

import (
	"errors"
	"net"
	"syscall"
)

// peek reports whether a read would return at once, with data or an error. ok is false if
// conn has no socket to check.
func peek(conn net.Conn) (readable, ok bool) {
	socket, ok := conn.(syscall.Conn)
	if !ok {
		return false, false
	}
	raw, err := socket.SyscallConn()
	if err == nil {
		err = raw.Control(func(fd uintptr) {
			_, _, err := syscall.Recvfrom(int(fd), make([]byte, 1), syscall.MSG_PEEK)
			readable = !errors.Is(err, syscall.EAGAIN)
		})
	}
	if errors.Is(err, net.ErrClosed) {
		return true, true
	}
	return readable, err == nil
}
