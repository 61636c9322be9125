package transport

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

// errConfigToken marks the refusal of a token that a user's client was given, and cannot refresh.
var errConfigToken = errors.New("the client's Token was rejected")

// advice explains errors that retrying does not solve, and ErrNoSpace, which somebody must
// solve.
var advice = []struct {
	err  error
	hint error
}{
	{rpctypes.ErrAuthFailed, errors.New("wrong user or password")},
	{rpctypes.ErrUserEmpty, errors.New("authentication required; write user:password@ before the host")},
	{errConfigToken, errors.New("authentication failed; create a client with a new Token, or with Username and Password")},
	{rpctypes.ErrAuthNotEnabled, errors.New("authentication is disabled on the cluster; remove the user from the URL")},
	{rpctypes.ErrPermissionDenied, errors.New("insufficient rights; grant readwrite on the key prefix with etcdctl role grant-permission")},
	{rpctypes.ErrNoSpace, errors.New("storage quota exceeded; compact, defragment and disarm the NOSPACE alarm")},
	{rpctypes.ErrTooManyOps, errors.New("transaction too large; raise --max-txn-ops to its default of 128")},
	{rpctypes.ErrRequestTooLarge, errors.New("request too large; raise --max-request-bytes")},
}

// ClassifyError gives a client's error its class and advice, unless it has them already.
func ClassifyError(err error) error {
	for _, a := range advice {
		if errors.Is(err, a.err) && !errors.Is(err, a.hint) {
			err = fmt.Errorf("%w: %w", a.hint, err)
		}
	}
	return errclass.Classify(err, IsPermanent)
}

// IsRefused reports whether the servers refused the request without carrying it out. The one
// exception is ErrNoSpace, which they may also report afterwards.
func IsRefused(err error) bool {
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
// leader. The code of the first varies with the server's version.
func cannotServe(err error) bool {
	isLearner := err != nil && strings.HasSuffix(err.Error(), rpctypes.ErrorDesc(rpctypes.ErrGRPCNotSupportedForLearner))
	return isLearner || errors.Is(err, rpctypes.ErrStopped) || errors.Is(err, rpctypes.ErrNoLeader)
}

// IsPermanent reports whether an error lasts until somebody changes a setting.
func IsPermanent(err error) bool {
	if errors.Is(err, driver.ErrUnavailable) {
		return false
	}
	if IsRefused(err) {
		return !errors.Is(err, rpctypes.ErrNoSpace) && !errors.Is(err, rpctypes.ErrLeaseNotFound)
	}
	s, ok := status.FromError(err) // its text is all that is left of the error
	return ok && s.Code() == codes.Unavailable && strings.Contains(s.Message(), "authentication handshake failed: tls: ") &&
		!strings.Contains(s.Message(), "certificate has expired")
}
