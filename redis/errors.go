package redis

import (
	"fmt"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/stores/redisconn"
)

var errShortReply = fmt.Errorf("%w: incomplete reply from the server", driver.ErrUnavailable)

// classifyError marks a client's error as transient or permanent, and adds the remedy.
// The rules are shared with package redlock.
func classifyError(err error) error { return redisconn.Explain(err) }
