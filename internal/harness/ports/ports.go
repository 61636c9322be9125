// Package ports lets a test stop listening on a loopback port, and listen there again later.
package ports

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
)

// These ports are below those that systems give to outgoing connections and to listeners on port 0.
const (
	portMin = 10_000
	portMax = 20_000
)

// Tests of one process that start at the same moment never get the same port: the server of
// one would answer for that of the other. Processes go through the ports in different orders.
var (
	lastPort atomic.Uint32
	portStep = 10*rand.Uint32N(1000) + 3 // which meets all ports, as it shares no factor with their number
)

func init() { lastPort.Store(rand.Uint32N(portMax - portMin)) }

// reserved has a UDP socket for each reserved port. It keeps other processes from reserving that port.
var reserved sync.Map

// Reserve returns a free TCP port, which no other caller on this machine gets until [Release] or
// the end of the process. The ports at the given offsets from it were free too.
func Reserve(ctx context.Context, offsets ...int) (int, error) {
	for range 200 {
		port := portMin + int(lastPort.Add(portStep)%(portMax-portMin))
		socket, err := new(net.ListenConfig).ListenPacket(ctx, "udp", loopback(port))
		if err != nil {
			continue
		}
		inUse := func(offset int) bool { return !isFree(ctx, port+offset) }
		if !inUse(0) && !slices.ContainsFunc(offsets, inUse) {
			reserved.Store(port, socket)
			return port, nil
		}
		_ = socket.Close()
	}
	return 0, fmt.Errorf("no free port among 200 tried between %d and %d", portMin, portMax)
}

// Release ends a reservation.
func Release(port int) {
	if socket, ok := reserved.LoadAndDelete(port); ok {
		_ = socket.(net.PacketConn).Close()
	}
}

// CloseListener closes l and frees its address. After a plain Close, a child process that another
// goroutine is just starting has a copy of the socket, which listens on for some milliseconds.
func CloseListener(l net.Listener) error {
	stopListening(l)
	return l.Close()
}

func isFree(ctx context.Context, port int) bool {
	l, err := new(net.ListenConfig).Listen(ctx, "tcp", loopback(port))
	return err == nil && CloseListener(l) == nil
}

func loopback(port int) string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(port)) }
