package redlock

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/stores/redisconn"
	"github.com/interlock-go/lock/redlock/internal/voters"
)

// quorumError returns one error for all servers' errors. It is ErrUnavailable unless all are
// permanent, and leave no majority.
func (st *store) quorumError(message string, errs []error) error {
	kind := driver.ErrUnavailable
	if len(errs) > len(st.nodes)-st.quorum && !slices.ContainsFunc(errs, func(err error) bool { return errors.Is(err, kind) }) {
		return fmt.Errorf("%s: %w", message, errors.Join(errs...))
	}
	if len(errs) == 0 {
		return fmt.Errorf("%w: %s", kind, message)
	}
	var texts []string
	for _, err := range errs {
		texts = append(texts, strings.ReplaceAll(err.Error(), kind.Error()+": ", ""))
	}
	return fmt.Errorf("%w: %s: %s", kind, message, strings.Join(texts, "; "))
}

func noReplyError(servers int) error {
	return fmt.Errorf("%w: no reply from %d", driver.ErrUnavailable, servers)
}

func duplicateServerError(a, b string) error {
	return fmt.Errorf("%w: %s and %s are addresses of one server; list each server once", driver.ErrInvalid, a, b)
}

// notExecutedError says that the server did not carry out a request.
type notExecutedError struct{ why error }

func (e *notExecutedError) Error() string { return e.why.Error() }

func (e *notExecutedError) Unwrap() error { return e.why }

// unsent reports whether the server surely did not carry out the request.
func unsent(err error) bool {
	var none *notExecutedError
	return errors.As(err, &none) || voters.IsRefused(err) || redisconn.Unsent(err)
}

func notWritten(err error) bool {
	var op *net.OpError
	return errors.As(err, &op) && op.Op == "write" && !op.Timeout()
}
