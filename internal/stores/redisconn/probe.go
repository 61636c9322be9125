package redisconn

import (
	"context"
	"crypto/tls"
	"net"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock/internal/base/await"
)

// InfoOf returns the answer of the server at addr to INFO replication, on a connection of its own
// with the dialer and the login of like.
func InfoOf(ctx context.Context, like *goredis.Options, addr string) (string, error) {
	o := Lean(like)
	o.Addr = addr
	o.DB = 0
	o.MinIdleConns = 0
	return await.Call(ctx, func() (string, error) { // a user's callback may ignore ctx
		conn, err := o.Dialer(ctx, "tcp", addr) // the client would log a failed dial
		if err != nil {
			return "", err
		}
		defer conn.Close() // in case the client never uses it
		o.Dialer = func(context.Context, string, string) (net.Conn, error) { return conn, nil }
		client := goredis.NewClient(&o)
		defer client.Close() //nolint:errcheck // the request has its answer
		return client.Info(ctx, "replication").Result()
	}, nil)
}

// DirectOptions returns the options of a user's failover client with go-redis' own dialer, which can
// reach other servers than the master. info is the master's answer to INFO. The result is nil if the
// client seems to have a dialer that must not be bypassed: for a tunnel, other ports, or TLS.
func DirectOptions(ctx context.Context, client *goredis.Client, info string) *goredis.Options {
	o := *client.Options()
	conn, err := o.Dialer(ctx, "tcp", FailoverAddr)
	if err != nil {
		return nil
	}
	defer conn.Close()
	secure, encrypts := conn.(*tls.Conn)
	if encrypts {
		conn = secure.NetConn()
	}
	_, isTCP := conn.(*net.TCPConn)
	if !isTCP || encrypts != (o.TLSConfig != nil) {
		return nil
	}
	if _, port, _ := net.SplitHostPort(conn.RemoteAddr().String()); port != InfoField(info, "tcp_port") {
		return nil
	}
	o.Dialer = goredis.NewDialer(&o)
	return &o
}
