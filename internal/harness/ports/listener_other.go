//go:build !linux

package ports

import "net"

// stopListening does nothing: it relies on how Linux shuts down a listening socket.
func stopListening(net.Listener) {}
