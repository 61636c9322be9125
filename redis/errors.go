package redis

import (
	"context"
	"errors"
	"fmt"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/storekit/redisconn"
)

var errShortReply = fmt.Errorf("%w: incomplete reply from the server", driver.ErrUnavailable)

// classifyError marks a client's error as transient or permanent, and adds the remedy.
// The rules are shared with package redlock.
func classifyError(err error) error { return redisconn.Explain(err) }

// diagnose replaces an error of the handshake by its cause, if that is an unsupported proxy
// or a wrong name for the master.
func diagnose(ctx context.Context, client goredis.UniversalClient, err error) error {
	if errors.Is(err, goredis.Nil) && !redisconn.IsEmpty(err) {
		return fmt.Errorf("%w: %s", lock.ErrRefused, redisconn.NoMaster)
	}
	if c, ok := redisconn.Unwrap(client).(*goredis.Client); ok {
		return redisconn.DiagnoseHangUp(ctx, c.Options(), err)
	}
	return err
}

var errClusterNode = fmt.Errorf("%w: server is a Cluster node: add the URL parameter cluster=true, or use a ClusterClient", driver.ErrUnsupported)
