package testserver

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"strconv"
	"sync"
	"sync/atomic"
)

// Ports are taken below the range from which systems give ports to outgoing
// connections, so that none of those takes a server's port while it restarts.
// The cluster bus of a Redis is 10000 above its port: below that range too, and
// above all ports that we give.
const (
	portMin = 10_000
	portMax = 20_000
	busStep = 10_000
)

// Tests of one process that start at the same moment never get the same port: the server of
// one would answer for that of the other. Processes go through the ports in different orders.
var (
	lastPort atomic.Uint32
	portStep = 10*rand.Uint32N(1000) + 3 // which meets all ports, as it shares no factor with their number
)

func init() { lastPort.Store(rand.Uint32N(portMax - portMin)) }

// freePort is a port of 127.0.0.1 on which nobody listened a moment ago, and
// with bus none listened on the cluster bus's either.
func freePort(ctx context.Context, bus bool) (int, error) {
	for range 200 {
		port := portMin + int(lastPort.Add(portStep)%(portMax-portMin))
		if reserve(ctx, port) && isFree(ctx, port) && (!bus || isFree(ctx, port+busStep)) {
			return port, nil
		}
	}
	return 0, fmt.Errorf("no free port among 200 tried between %d and %d", portMin, portMax)
}

// reserved keeps the sockets of reserve open until the process ends.
var reserved sync.Map

// reserve binds the UDP port of the same number. That keeps other test processes
// off the TCP port while its server is being set up or restarted.
func reserve(ctx context.Context, port int) bool {
	conn, err := new(net.ListenConfig).ListenPacket(ctx, "udp", loopback(port))
	if err != nil {
		return false
	}
	reserved.Store(port, conn)
	return true
}

func isFree(ctx context.Context, port int) bool {
	var lc net.ListenConfig
	l, err := lc.Listen(ctx, "tcp", loopback(port))
	if err != nil {
		return false
	}
	return l.Close() == nil
}

func loopback(port int) string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(port)) }
