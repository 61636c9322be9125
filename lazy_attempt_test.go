package lock

import (
	"context"
	"testing"
	"time"

	"github.com/interlock-go/lock/internal/testrig/virtualtime"
)

func TestOpenOrRetry_FirstSuccessGivesTheOrdinaryLocker(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		l, err := openOrRetry(t.Context(), "fake", nil, func(context.Context) (Locker, error) { return New(newFake()) })
		if _, ok := l.(*locker); !ok {
			t.Fatalf("got %T, %v", l, err)
		}
		wantErr(t, "Close", l.Close())
	})
}

func TestOpenOrRetry_SuccessAfterCloseOrAnotherSuccessIsClosed(t *testing.T) {
	for closeAfter, attempts := range map[time.Duration]int64{0: 1, time.Minute: 2} {
		virtualtime.Test(t, func(t *testing.T) {
			store, closed := shutCounter()
			l, err := openOrRetry(t.Context(), "fake", nil, func(ctx context.Context) (Locker, error) {
				<-ctx.Done()
				return New(store)
			})
			wantErr(t, "open", err)
			time.Sleep(closeAfter)
			wantErr(t, "Close", l.Close())
			if n := closed.Load(); n != attempts {
				t.Errorf("%d of %d stores were closed", n, attempts)
			}
		})
	}
}
