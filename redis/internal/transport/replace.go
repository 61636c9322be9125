package transport

import (
	"context"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock/internal/storekit/dialer"
	"github.com/interlock-go/lock/internal/stores/redisconn"
)

// timeoutAfter is how long a request must have gone unanswered for its connection's pool to be replaced.
const timeoutAfter = 500 * time.Millisecond

// findMaster makes the client look for a new master. The Sentinels of a URL have been asked already.
func (c *Client) findMaster(ctx context.Context) {
	switch {
	case c.masters != nil:
		c.masters.ReloadState(ctx)
	case c.owned == nil:
		c.replaceConnections()
	}
}

// replaceConnections acts on a timeout on a user's client. go-redis drops only the connection
// that timed out, and each of the others would cost another renewal.
func (c *Client) replaceConnections() {
	// A dial makes a client ask its Sentinels, and drop its connections if the master has changed. By
	// itself it listens to one Sentinel, which may have failed with the master.
	client, ok := redisconn.Unwrap(c.Redis).(*goredis.Client)
	if !ok || client.Options().Addr != redisconn.FailoverAddr || c.askingSentinels.Swap(true) {
		return
	}
	go func() {
		defer c.askingSentinels.Store(false)
		ctx, cancel := context.WithTimeout(c.life, 4*dialer.CallbackTimeout) // the client may retry a silent Sentinel
		defer cancel()
		if conn, err := client.Options().Dialer(ctx, "tcp", redisconn.FailoverAddr); err == nil {
			_ = conn.Close()
		}
	}()
}
