package redisconn

import (
	"context"
	"net"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock/internal/base/await"
)

// InfoOf returns the answer of the server at addr to INFO replication, on a connection of its own
// with the dialer and the login of like.
func InfoOf(ctx context.Context, like *goredis.Options, addr string) (string, error) {
	o := Lean(like)
	o.Addr, o.DB, o.MinIdleConns = addr, 0, 0
	return await.Call(ctx, func() (string, error) { // a user's callback may ignore ctx
		conn, err := o.Dialer(ctx, "tcp", addr) // the client would log a failed dial
		if err != nil {
			return "", err
		}
		defer conn.Close() //nolint:errcheck // the client has closed it, unless it never used it
		o.Dialer = func(context.Context, string, string) (net.Conn, error) { return conn, nil }
		client := goredis.NewClient(&o)
		defer client.Close() //nolint:errcheck // the request has its answer
		return client.Info(ctx, "replication").Result()
	}, nil)
}
