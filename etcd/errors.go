package etcd

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/storekit/errclass"
)

// errUnsettled means that the store gave up after several attempts.
var errUnsettled = fmt.Errorf("%w: too many retries: the lease or the queue kept changing", driver.ErrUnavailable)

// errChanged means that a key or the raft term changed between two requests.
var errChanged = errors.New("the key changed")

// advice explains errors that retrying does not solve, and ErrNoSpace, which somebody must
// solve. The servers refuse such a request before they carry out any of it, except for
// ErrNoSpace: see handleError.
var advice = []struct {
	err  error
	text string
}{
	{rpctypes.ErrAuthFailed, "wrong user or password"},
	{rpctypes.ErrUserEmpty, "authentication required; use etcd://user:password@host"},
	{rpctypes.ErrAuthNotEnabled, "authentication is disabled on the cluster; remove the user from the URL"},
	{rpctypes.ErrPermissionDenied, "insufficient rights; grant readwrite on the key prefix with etcdctl role grant-permission"},
	{rpctypes.ErrNoSpace, "storage quota exceeded; compact, defragment and disarm the NOSPACE alarm"},
	{rpctypes.ErrTooManyOps, "transaction too large; raise --max-txn-ops to its default of 128"},
	{rpctypes.ErrRequestTooLarge, "request too large; raise --max-request-bytes"},
}

// classifyError gives a client's error its class and advice.
func classifyError(err error) error {
	for _, a := range advice {
		if errors.Is(err, a.err) && !strings.Contains(err.Error(), a.text) {
			err = fmt.Errorf("%s: %w", a.text, err)
		}
	}
	return errclass.Classify(err, isPermanent)
}

// refused reports whether the servers refused the request without carrying it out.
func refused(err error) bool {
	for _, a := range advice {
		if errors.Is(err, a.err) {
			return true
		}
	}
	return errors.Is(err, rpctypes.ErrLeaseNotFound)
}

// isInterrupted reports whether a request met a broken connection or a member that cannot
// serve, so that another attempt may succeed at once.
func isInterrupted(err error) bool {
	return status.Code(err) == codes.Unavailable || errors.Is(err, rpctypes.ErrLeaderChanged) || cannotServe(err)
}

// isTimeout reports whether a request's deadline passed. The server may notice that first.
func isTimeout(err error) bool {
	return errors.Is(err, context.DeadlineExceeded) || status.Code(err) == codes.DeadlineExceeded
}

// cannotRead names the prefix in the error of a read. Open asks for no write access, which Inspect
// and List do without.
func cannotRead(prefix string, err error) error {
	return fmt.Errorf("read keys under %q: %w", prefix, err)
}

// cannotServe reports whether a member answered that it is a learner, is stopping or has no
// leader. For the first, the client's name for the error and its code vary with the version.
func cannotServe(err error) bool {
	return errors.Is(err, rpctypes.ErrStopped) || errors.Is(err, rpctypes.ErrNoLeader) ||
		err != nil && strings.HasSuffix(err.Error(), "etcdserver: rpc not supported for learner")
}

// isPermanent reports whether an error lasts until somebody changes a setting.
func isPermanent(err error) bool {
	if errors.Is(err, driver.ErrUnavailable) {
		return false
	}
	if refused(err) {
		return !errors.Is(err, rpctypes.ErrNoSpace) && !errors.Is(err, rpctypes.ErrLeaseNotFound)
	}
	s, ok := status.FromError(err) // its text is all that is left of the error
	return ok && s.Code() == codes.Unavailable && strings.Contains(s.Message(), "authentication handshake failed: tls: ") &&
		!strings.Contains(s.Message(), "certificate has expired")
}
