package mongofence

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func members(key queueKey) int {
	queuesMu.Lock()
	defer queuesMu.Unlock()
	if q := queues[key]; q != nil {
		return q.members
	}
	return 0
}

// queueTest runs test in virtual time. take fails unless it gets the turn after exactly want.
func queueTest(t *testing.T, test func(t *testing.T, key queueKey, take func(want time.Duration) *turn)) {
	synctest.Test(t, func(t *testing.T) {
		key := queueKey{resource: t.Name()}
		test(t, key, func(want time.Duration) *turn {
			t.Helper()
			began, next := time.Now(), new(turn)
			taken := next.take(soon(t), key)
			if waited := time.Since(began); !taken || waited != want {
				t.Fatalf("take returned %v after %v, want true after %v", taken, waited, want)
			}
			return next
		})
		queuesMu.Lock()
		defer queuesMu.Unlock()
		if queues[key] != nil {
			t.Error("the queue outlives its members")
		}
	})
}

func TestTurn_Expired_ReleasesNoOther(t *testing.T) {
	queueTest(t, func(_ *testing.T, _ queueKey, take func(time.Duration) *turn) {
		hung := take(0)
		take(turnTimeout)
		hung.release()
		take(turnTimeout).release()
		take(0).release()
	})
}

func TestTurn_Renewed_OthersWaitWithinContext(t *testing.T) {
	queueTest(t, func(t *testing.T, key queueKey, take func(time.Duration) *turn) {
		first := take(0)
		defer first.release()
		for range 4 {
			if new(turn).take(within(t, turnTimeout/2), key) {
				t.Fatal("two Writes have the turn")
			}
			if !first.take(within(t, time.Millisecond), key) {
				t.Fatal("the turn was not renewed")
			}
		}
	})
}

func TestTurn_YieldRequested_PausesOnce(t *testing.T) {
	queueTest(t, func(t *testing.T, key queueKey, take func(time.Duration) *turn) {
		defer joinQueue(key).leave()
		registered := time.Now()
		requestYield(key, registered)
		ctx, cancel := context.WithTimeout(t.Context(), yieldPause/2)
		defer cancel()
		if new(turn).take(ctx, key) {
			t.Fatal("a Write got the turn during the pause")
		}
		take(yieldPause / 2).release()
		requestYield(key, registered)
		take(0).release()
		requestYield(key, time.Now())
		take(yieldPause).release()
	})
}
