//go:build !unix

package redisconn

import "net"

// peek cannot check a socket on this system.
func peek(net.Conn) (readable, ok bool) { return false, false }
