package await

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestOutliveBy_CallerEnds_EndsThatMuchLater(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		type key struct{}
		caller, leave := context.WithTimeout(context.WithValue(t.Context(), key{}, "value"), time.Minute)
		defer leave()
		began := time.Now()
		longer, cancel := OutliveBy(caller, time.Second)
		defer cancel()
		<-longer.Done()
		if took := time.Since(began); took != time.Minute+time.Second || longer.Value(key{}) != "value" {
			t.Errorf("it ended after %v, with the value %v", took, longer.Value(key{}))
		}
	})
}

func TestOutlive_Finish_ReportsWhetherThePolicyRan(t *testing.T) {
	for _, callerEndsFirst := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			caller, leave := context.WithCancel(t.Context())
			ran := false
			longer, finish := Outlive(caller, func(context.Context, context.CancelFunc) { ran = true })
			if callerEndsFirst {
				leave()
			}
			synctest.Wait()
			if longer.Err() != nil {
				t.Error("it ended, although the policy did not cancel it")
			}
			outlived := finish()
			leave()
			synctest.Wait()
			if outlived != callerEndsFirst || ran != callerEndsFirst || longer.Err() == nil {
				t.Errorf("outlived %v, ran %v, want %v; the error is %v", outlived, ran, callerEndsFirst, longer.Err())
			}
		})
	}
}
