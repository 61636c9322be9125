package transport

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/interlock-go/lock/internal/testrig/virtualtime"
)

// A login at a frozen member must not delay all streams until it is given up: a lock
// could be lost by then.
func TestLoginAtAFrozenMember(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		var asked atomic.Int32
		began := time.Now()
		token, err := loginWithRetry(t.Context(), func() (string, error) {
			if asked.Add(1) == 1 {
				<-t.Context().Done()
				return "", t.Context().Err()
			}
			return "token", nil
		})
		if took := time.Since(began); err != nil || token != "token" || took > slowLogin {
			t.Errorf("after %v: %q, %v", took, token, err)
		}
	})
}
