package etcdfence

import (
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

func TestIsRefusal_OnlyErrorsThatPrecedeTheWrite(t *testing.T) {
	for err, want := range map[error]bool{
		rpctypes.ErrTooManyOps: true, rpctypes.ErrLeaseNotFound: true, rpctypes.ErrCompacted: true, rpctypes.ErrTooManyRequests: true,
		rpctypes.ErrNoSpace: false, rpctypes.ErrTimeout: false, rpctypes.ErrLeaderChanged: false, rpctypes.ErrCorrupt: false,
	} {
		if got := isRefusal(err); got != want {
			t.Errorf("%v: got %v, want %v", err, got, want)
		}
	}
}
