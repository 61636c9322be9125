package redis

import (
	"context"
	"errors"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock/internal/storekit/dialer"
	"github.com/interlock-go/lock/internal/storekit/redisconn"
)

// timeoutAfter is how long a request must have gone unanswered for its connection's pool to be replaced.
const timeoutAfter = 500 * time.Millisecond

// replaceConnections acts on a timeout of a request for a lock. go-redis drops only the connection
// that timed out, and each of the others would cost another renewal.
func (s *store) replaceConnections(name string) {
	if s.owned != nil {
		s.owned.dialer.Replace(s.ServerOf(name))
		return
	}
	// A dial makes a client ask its Sentinels, and drop its connections if the master has changed. By
	// itself it listens to one Sentinel, which may have failed with the master.
	client, ok := redisconn.Unwrap(s.client).(*goredis.Client)
	if !ok || client.Options().Addr != redisconn.FailoverAddr || s.askingSentinels.Swap(true) {
		return
	}
	go func() {
		defer s.askingSentinels.Store(false)
		ctx, cancel := context.WithTimeout(s.life, 4*dialer.CallbackTimeout) // the client may retry a silent Sentinel
		defer cancel()
		if conn, err := client.Options().Dialer(ctx, "tcp", redisconn.FailoverAddr); err == nil {
			_ = conn.Close()
		}
	}()
}

// probe is the dialer's Probe for the opener's client. With Sentinels it connects to the master
// that they name now, whichever address is asked for.
func probe(ctx context.Context, client goredis.UniversalClient, addr string) error {
	var o goredis.Options
	switch client := client.(type) {
	case *goredis.Client:
		if o = *client.Options(); o.Addr != redisconn.FailoverAddr {
			return errors.New("the Pool replaces its own connections")
		}
	case *goredis.ClusterClient:
		node, err := client.MasterForKey(ctx, "")
		if err != nil {
			return err
		}
		o = *node.Options()
		o.Addr = addr
	}
	return redisconn.Probe(ctx, &o)
}
