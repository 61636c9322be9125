package tasks

import (
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/interlock-go/lock/internal/testrig/virtualtime"
)

// synctest fails the test if a worker outlives the context.
func TestJobsNeverQueueAndIdleWorkersAreBounded(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		var started atomic.Int32
		p := NewPool(t.Context(), func(finish chan struct{}) { started.Add(1); <-finish })
		for range 2 {
			finish := make(chan struct{})
			for range 100 {
				p.Go(finish)
			}
			synctest.Wait()
			if n := started.Swap(0); n != 100 || p.idle.Load() != 0 {
				t.Errorf("%d of 100 jobs run, beside %d idle workers", n, p.idle.Load())
			}
			close(finish)
			synctest.Wait()
			if n := p.idle.Load(); n != maxIdle {
				t.Errorf("%d idle workers, want %d", n, maxIdle)
			}
		}
	})
}
