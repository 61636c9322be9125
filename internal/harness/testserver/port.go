package testserver

import (
	"context"
	"net"
	"strconv"
	"testing"

	"github.com/interlock-go/lock/internal/harness/ports"
)

// busStep is how far the cluster bus of a Redis is above its port. That puts it above all
// reserved ports, and below those of outgoing connections.
const busStep = 10_000

// freePort reserves a port for a server, until the process ends.
func freePort(ctx context.Context, bus bool) (int, error) {
	if bus {
		return ports.Reserve(ctx, busStep)
	}
	return ports.Reserve(ctx)
}

// NeedPort reserves a port until the test ends. Use it instead of port 0 to listen on several
// loopback addresses, or on one again after a pause.
func NeedPort(t testing.TB) string {
	t.Helper()
	port, err := ports.Reserve(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { ports.Release(port) })
	return strconv.Itoa(port)
}

func loopback(port int) string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(port)) }
