// The matrix adds this file to the command, so that it asks the cell's nameserver.
package main

import (
	"context"
	"net"
	"os"
)

func init() {
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "udp", os.Getenv("OPERATIONS_NAMESERVER"))
	}}
}
