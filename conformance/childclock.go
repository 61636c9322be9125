package conformance

import (
	"errors"
	"testing"          //nolint:depguard // with another T, only the check client-clock is not run
	"testing/synctest" //nolint:depguard // nothing else can set a Go program's clock
	"time"
)

// skewEnv has the duration by which a child's clock is wrong.
const skewEnv = "INTERLOCK_CONFORMANCE_SKEW"

// withSkew calls f in a synctest bubble, in which time.Now is wrong by skew. The bubble's clock
// stands still while any goroutine waits for the network, so timers do not fire.
func withSkew(test any, skew string, f func()) error {
	t, ok := test.(*testing.T)
	if !ok {
		return errors.New("only conformance.Run with a *testing.T can set a child's clock")
	}
	d, err := time.ParseDuration(skew)
	if err != nil {
		return err
	}
	wrong := time.Now().Add(d).Round(0)
	synctest.Test(t, func(*testing.T) {
		time.Sleep(time.Until(wrong))
		f()
	})
	return nil
}
