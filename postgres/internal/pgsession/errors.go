package pgsession

import (
	"errors"
	"fmt"

	"github.com/interlock-go/lock/driver"
)

var (
	// ErrUnanswered means that a statement still runs after its caller has left.
	ErrUnanswered = fmt.Errorf("%w: request still in flight", driver.ErrUnavailable)
	// ErrNotReplicated means that the synchronous standby has not confirmed the WAL in time.
	ErrNotReplicated = fmt.Errorf("%w: timeout replicating the fencing token to the synchronous standby", driver.ErrUnavailable)
)

// Causes of a session's end.
var (
	ErrClosed   = errors.New("session closed")
	ErrMoved    = fmt.Errorf("%w: new connections reach a different server (switchover or restart)", driver.ErrUnavailable)
	ErrReadOnly = fmt.Errorf("%w: server became read-only (switchover)", driver.ErrUnavailable)

	errExpired = errors.New("session expired before a ping succeeded")
	errPooler  = fmt.Errorf("%w: advisory locks need a pooler in session mode with a reset query: set pool_mode=session and server_reset_query, connect directly, or keep locks in a table with postgres+table://", driver.ErrUnsupported)
	// errOpenTransaction ends a session, because its replies would not prove a commit.
	errOpenTransaction = fmt.Errorf("%w: a proxy has left the session in a transaction: connect directly, or keep locks in a table with postgres+table://", driver.ErrUnsupported)
)

// expiredError is errExpired with the text of the last ping's error, but not its class.
func expiredError(pingErr error) error {
	if pingErr == nil {
		return errExpired
	}
	return fmt.Errorf("%w: %v", errExpired, pingErr)
}
