package transport

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/interlock-go/lock"
)

func TestAdviceIsGivenOnce(t *testing.T) {
	err := ClassifyError(rpctypes.ErrPermissionDenied)
	if again := ClassifyError(err); again.Error() != err.Error() || strings.Count(again.Error(), "rights") != 1 {
		t.Errorf("%v, then %v", err, again)
	}
}

func TestClassifyError_PrefixReadsLikeTheAdvice_AddsIt(t *testing.T) {
	const hint = "wrong user or password"
	cause := cannotRead(hint, rpctypes.ErrAuthFailed)
	err := ClassifyError(cause)
	if want := fmt.Sprintf("%v: %s: %v", lock.ErrRefused, hint, cause); err.Error() != want || !errors.Is(err, rpctypes.ErrAuthFailed) {
		t.Errorf("got %q, want %q", err, want)
	}
}
